import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from pactum.v1 import transactions_pb2 as _transactions_pb2
from pactum.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class BranchPresence(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BRANCH_PRESENCE_UNSPECIFIED: _ClassVar[BranchPresence]
    BRANCH_PRESENCE_OPEN: _ClassVar[BranchPresence]
    BRANCH_PRESENCE_PREPARED: _ClassVar[BranchPresence]
    BRANCH_PRESENCE_COMMITTED: _ClassVar[BranchPresence]
    BRANCH_PRESENCE_ABORTED: _ClassVar[BranchPresence]
    BRANCH_PRESENCE_UNKNOWN: _ClassVar[BranchPresence]
BRANCH_PRESENCE_UNSPECIFIED: BranchPresence
BRANCH_PRESENCE_OPEN: BranchPresence
BRANCH_PRESENCE_PREPARED: BranchPresence
BRANCH_PRESENCE_COMMITTED: BranchPresence
BRANCH_PRESENCE_ABORTED: BranchPresence
BRANCH_PRESENCE_UNKNOWN: BranchPresence

class AttachRequest(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[ParticipantMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[ParticipantMessage, _Mapping]]] = ...) -> None: ...

class ParticipantMessage(_message.Message):
    __slots__ = ("hello", "enlist", "vote", "finished", "failed", "register_answer", "inquiry", "examined", "overrule_answer", "draining", "lock_waits")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    ENLIST_FIELD_NUMBER: _ClassVar[int]
    VOTE_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    REGISTER_ANSWER_FIELD_NUMBER: _ClassVar[int]
    INQUIRY_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    OVERRULE_ANSWER_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    LOCK_WAITS_FIELD_NUMBER: _ClassVar[int]
    hello: Hello
    enlist: Enlist
    vote: Vote
    finished: Finished
    failed: Failed
    register_answer: RegisterAnswer
    inquiry: Inquiry
    examined: Examined
    overrule_answer: OverruleAnswer
    draining: Draining
    lock_waits: LockWaits
    def __init__(self, hello: _Optional[_Union[Hello, _Mapping]] = ..., enlist: _Optional[_Union[Enlist, _Mapping]] = ..., vote: _Optional[_Union[Vote, _Mapping]] = ..., finished: _Optional[_Union[Finished, _Mapping]] = ..., failed: _Optional[_Union[Failed, _Mapping]] = ..., register_answer: _Optional[_Union[RegisterAnswer, _Mapping]] = ..., inquiry: _Optional[_Union[Inquiry, _Mapping]] = ..., examined: _Optional[_Union[Examined, _Mapping]] = ..., overrule_answer: _Optional[_Union[OverruleAnswer, _Mapping]] = ..., draining: _Optional[_Union[Draining, _Mapping]] = ..., lock_waits: _Optional[_Union[LockWaits, _Mapping]] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("instance", "resources", "version", "features", "committed", "cluster")
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    instance: bytes
    resources: _containers.RepeatedCompositeFieldContainer[Registration]
    version: str
    features: _containers.RepeatedScalarFieldContainer[_types_pb2.Feature]
    committed: _containers.RepeatedCompositeFieldContainer[_types_pb2.TransactionId]
    cluster: str
    def __init__(self, instance: _Optional[bytes] = ..., resources: _Optional[_Iterable[_Union[Registration, _Mapping]]] = ..., version: _Optional[str] = ..., features: _Optional[_Iterable[_Union[_types_pb2.Feature, str]]] = ..., committed: _Optional[_Iterable[_Union[_types_pb2.TransactionId, _Mapping]]] = ..., cluster: _Optional[str] = ...) -> None: ...

class Registration(_message.Message):
    __slots__ = ("resource", "identity", "marker", "settings", "replaces")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    resource: str
    identity: str
    marker: bool
    settings: _containers.ScalarMap[str, str]
    replaces: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, resource: _Optional[str] = ..., identity: _Optional[str] = ..., marker: _Optional[bool] = ..., settings: _Optional[_Mapping[str, str]] = ..., replaces: _Optional[_Iterable[str]] = ...) -> None: ...

class Enlist(_message.Message):
    __slots__ = ("call_id", "id", "branch", "time_left")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    TIME_LEFT_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    time_left: _duration_pb2.Duration
    def __init__(self, call_id: _Optional[int] = ..., id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., time_left: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Vote(_message.Message):
    __slots__ = ("id", "branch", "commit", "read_only", "abort")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    commit: _types_pb2.Evidence
    read_only: bool
    abort: _types_pb2.AbortReason
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., commit: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ..., read_only: _Optional[bool] = ..., abort: _Optional[_Union[_types_pb2.AbortReason, _Mapping]] = ...) -> None: ...

class Finished(_message.Message):
    __slots__ = ("id", "branch", "outcome")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    outcome: _types_pb2.BranchOutcome
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., outcome: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ...) -> None: ...

class Failed(_message.Message):
    __slots__ = ("id", "branch", "message")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    message: str
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., message: _Optional[str] = ...) -> None: ...

class RegisterAnswer(_message.Message):
    __slots__ = ("id", "branch", "committed", "aborted", "unknown", "forgotten")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    committed: bool
    aborted: _types_pb2.AbortReason
    unknown: bool
    forgotten: bool
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., committed: _Optional[bool] = ..., aborted: _Optional[_Union[_types_pb2.AbortReason, _Mapping]] = ..., unknown: _Optional[bool] = ..., forgotten: _Optional[bool] = ...) -> None: ...

class Inquiry(_message.Message):
    __slots__ = ("id", "branch", "evidence")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    evidence: _types_pb2.Evidence
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ...) -> None: ...

class Examined(_message.Message):
    __slots__ = ("call_id", "resource", "findings", "problem", "more", "others")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    resource: str
    findings: _containers.RepeatedCompositeFieldContainer[BranchFinding]
    problem: str
    more: bool
    others: _containers.RepeatedCompositeFieldContainer[OtherCluster]
    def __init__(self, call_id: _Optional[int] = ..., resource: _Optional[str] = ..., findings: _Optional[_Iterable[_Union[BranchFinding, _Mapping]]] = ..., problem: _Optional[str] = ..., more: _Optional[bool] = ..., others: _Optional[_Iterable[_Union[OtherCluster, _Mapping]]] = ...) -> None: ...

class OtherCluster(_message.Message):
    __slots__ = ("cluster", "count", "oldest")
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    OLDEST_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    count: int
    oldest: _duration_pb2.Duration
    def __init__(self, cluster: _Optional[str] = ..., count: _Optional[int] = ..., oldest: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class BranchFinding(_message.Message):
    __slots__ = ("id", "branch", "presence", "evidence", "prepared_for", "locks", "blocked", "pinned_transactions", "note")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    PRESENCE_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FOR_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    PINNED_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: int
    presence: BranchPresence
    evidence: _types_pb2.Evidence
    prepared_for: _duration_pb2.Duration
    locks: int
    blocked: _containers.RepeatedCompositeFieldContainer[BlockedSession]
    pinned_transactions: int
    note: str
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[int] = ..., presence: _Optional[_Union[BranchPresence, str]] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ..., prepared_for: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., locks: _Optional[int] = ..., blocked: _Optional[_Iterable[_Union[BlockedSession, _Mapping]]] = ..., pinned_transactions: _Optional[int] = ..., note: _Optional[str] = ...) -> None: ...

class BlockedSession(_message.Message):
    __slots__ = ("pid", "user", "application", "waits")
    PID_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    pid: int
    user: str
    application: str
    waits: _duration_pb2.Duration
    def __init__(self, pid: _Optional[int] = ..., user: _Optional[str] = ..., application: _Optional[str] = ..., waits: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class OverruleAnswer(_message.Message):
    __slots__ = ("call_id", "presence", "problem")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    PRESENCE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    presence: BranchPresence
    problem: str
    def __init__(self, call_id: _Optional[int] = ..., presence: _Optional[_Union[BranchPresence, str]] = ..., problem: _Optional[str] = ...) -> None: ...

class LockWaits(_message.Message):
    __slots__ = ("resource", "waits")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    resource: str
    waits: _containers.RepeatedCompositeFieldContainer[LockWait]
    def __init__(self, resource: _Optional[str] = ..., waits: _Optional[_Iterable[_Union[LockWait, _Mapping]]] = ...) -> None: ...

class LockWait(_message.Message):
    __slots__ = ("gid", "branch", "transaction", "session")
    GID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    gid: bytes
    branch: int
    transaction: bytes
    session: str
    def __init__(self, gid: _Optional[bytes] = ..., branch: _Optional[int] = ..., transaction: _Optional[bytes] = ..., session: _Optional[str] = ...) -> None: ...

class Draining(_message.Message):
    __slots__ = ("draining",)
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    draining: bool
    def __init__(self, draining: _Optional[bool] = ...) -> None: ...

class AttachResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[CoordinatorMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[CoordinatorMessage, _Mapping]]] = ...) -> None: ...

class CoordinatorMessage(_message.Message):
    __slots__ = ("welcome", "enlist_answer", "prepare", "commit", "abort", "settle", "inquiry_answer", "examine", "overrule", "set_draining", "refused")
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    ENLIST_ANSWER_FIELD_NUMBER: _ClassVar[int]
    PREPARE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    INQUIRY_ANSWER_FIELD_NUMBER: _ClassVar[int]
    EXAMINE_FIELD_NUMBER: _ClassVar[int]
    OVERRULE_FIELD_NUMBER: _ClassVar[int]
    SET_DRAINING_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    welcome: _transactions_pb2.Welcome
    enlist_answer: EnlistAnswer
    prepare: Prepare
    commit: Commit
    abort: Abort
    settle: Settle
    inquiry_answer: InquiryAnswer
    examine: Examine
    overrule: Overrule
    set_draining: SetDraining
    refused: Refused
    def __init__(self, welcome: _Optional[_Union[_transactions_pb2.Welcome, _Mapping]] = ..., enlist_answer: _Optional[_Union[EnlistAnswer, _Mapping]] = ..., prepare: _Optional[_Union[Prepare, _Mapping]] = ..., commit: _Optional[_Union[Commit, _Mapping]] = ..., abort: _Optional[_Union[Abort, _Mapping]] = ..., settle: _Optional[_Union[Settle, _Mapping]] = ..., inquiry_answer: _Optional[_Union[InquiryAnswer, _Mapping]] = ..., examine: _Optional[_Union[Examine, _Mapping]] = ..., overrule: _Optional[_Union[Overrule, _Mapping]] = ..., set_draining: _Optional[_Union[SetDraining, _Mapping]] = ..., refused: _Optional[_Union[Refused, _Mapping]] = ...) -> None: ...

class EnlistAnswer(_message.Message):
    __slots__ = ("call_id", "error")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    error: _types_pb2.CallError
    def __init__(self, call_id: _Optional[int] = ..., error: _Optional[_Union[_types_pb2.CallError, _Mapping]] = ...) -> None: ...

class Prepare(_message.Message):
    __slots__ = ("id", "branch", "one_phase", "operation", "time_left", "traceparent")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    ONE_PHASE_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    TIME_LEFT_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    one_phase: bool
    operation: _transactions_pb2.Operation
    time_left: _duration_pb2.Duration
    traceparent: str
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., one_phase: _Optional[bool] = ..., operation: _Optional[_Union[_transactions_pb2.Operation, _Mapping]] = ..., time_left: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., traceparent: _Optional[str] = ...) -> None: ...

class Commit(_message.Message):
    __slots__ = ("id", "branch", "evidence")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    evidence: _types_pb2.Evidence
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ...) -> None: ...

class Abort(_message.Message):
    __slots__ = ("id", "branch")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ...) -> None: ...

class Settle(_message.Message):
    __slots__ = ("id", "branch")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ...) -> None: ...

class InquiryAnswer(_message.Message):
    __slots__ = ("id", "branch", "commit", "abort", "wait", "quarantine")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    QUARANTINE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: int
    commit: _types_pb2.Evidence
    abort: bool
    wait: bool
    quarantine: bool
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[int] = ..., commit: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ..., abort: _Optional[bool] = ..., wait: _Optional[bool] = ..., quarantine: _Optional[bool] = ...) -> None: ...

class Examine(_message.Message):
    __slots__ = ("call_id", "resource", "branches", "limit")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    resource: str
    branches: _containers.RepeatedCompositeFieldContainer[BranchQuestion]
    limit: int
    def __init__(self, call_id: _Optional[int] = ..., resource: _Optional[str] = ..., branches: _Optional[_Iterable[_Union[BranchQuestion, _Mapping]]] = ..., limit: _Optional[int] = ...) -> None: ...

class BranchQuestion(_message.Message):
    __slots__ = ("id", "branch", "evidence")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    evidence: _types_pb2.Evidence
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ...) -> None: ...

class Overrule(_message.Message):
    __slots__ = ("call_id", "id", "branch", "evidence", "commit")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    evidence: _types_pb2.Evidence
    commit: bool
    def __init__(self, call_id: _Optional[int] = ..., id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ..., commit: _Optional[bool] = ...) -> None: ...

class SetDraining(_message.Message):
    __slots__ = ("draining",)
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    draining: bool
    def __init__(self, draining: _Optional[bool] = ...) -> None: ...

class Refused(_message.Message):
    __slots__ = ("kind", "id", "branch", "error")
    KIND_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    kind: str
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    error: _types_pb2.CallError
    def __init__(self, kind: _Optional[str] = ..., id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., error: _Optional[_Union[_types_pb2.CallError, _Mapping]] = ...) -> None: ...
