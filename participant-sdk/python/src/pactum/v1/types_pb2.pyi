import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Feature(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FEATURE_UNSPECIFIED: _ClassVar[Feature]
    FEATURE_REFUSED: _ClassVar[Feature]
    FEATURE_LOCK_WAITS: _ClassVar[Feature]

class Capability(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CAPABILITY_UNSPECIFIED: _ClassVar[Capability]
    CAPABILITY_COMMIT_ORDER: _ClassVar[Capability]
    CAPABILITY_OLDEST_FIRST: _ClassVar[Capability]

class AbortCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ABORT_CAUSE_UNSPECIFIED: _ClassVar[AbortCause]
    ABORT_CAUSE_NONE: _ClassVar[AbortCause]
    ABORT_CAUSE_WITHDRAWN: _ClassVar[AbortCause]
    ABORT_CAUSE_LONE_COMMIT: _ClassVar[AbortCause]
    ABORT_CAUSE_SUSPECTED_LONE_COMMIT: _ClassVar[AbortCause]
    ABORT_CAUSE_DEADLOCK: _ClassVar[AbortCause]
    ABORT_CAUSE_DEADLOCK_WITH_ITSELF: _ClassVar[AbortCause]
    ABORT_CAUSE_OUTAGE: _ClassVar[AbortCause]
    ABORT_CAUSE_STATEMENT: _ClassVar[AbortCause]

class AbortKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ABORT_KIND_UNSPECIFIED: _ClassVar[AbortKind]
    ABORT_KIND_REQUESTED: _ClassVar[AbortKind]
    ABORT_KIND_VOTED_NO: _ClassVar[AbortKind]
    ABORT_KIND_LOCAL_FAILURE: _ClassVar[AbortKind]
    ABORT_KIND_LOCK_TIMEOUT: _ClassVar[AbortKind]
    ABORT_KIND_DEADLINE: _ClassVar[AbortKind]
    ABORT_KIND_NOT_ATTACHED: _ClassVar[AbortKind]
    ABORT_KIND_BRANCH_SET_DIFFERS: _ClassVar[AbortKind]
    ABORT_KIND_RESOLVED: _ClassVar[AbortKind]
    ABORT_KIND_OWNER_ENDED: _ClassVar[AbortKind]
    ABORT_KIND_LOG_REFUSED: _ClassVar[AbortKind]
    ABORT_KIND_DEADLOCK: _ClassVar[AbortKind]

class BranchOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BRANCH_OUTCOME_UNSPECIFIED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_COMMITTED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_ABORTED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_HEURISTIC_COMMITTED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_HEURISTIC_ABORTED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_HEURISTIC_MIXED: _ClassVar[BranchOutcome]
    BRANCH_OUTCOME_HEURISTIC_HAZARD: _ClassVar[BranchOutcome]

class OutcomeState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OUTCOME_STATE_UNSPECIFIED: _ClassVar[OutcomeState]
    OUTCOME_STATE_PENDING: _ClassVar[OutcomeState]
    OUTCOME_STATE_COMMITTED: _ClassVar[OutcomeState]
    OUTCOME_STATE_ABORTED: _ClassVar[OutcomeState]
    OUTCOME_STATE_UNKNOWN: _ClassVar[OutcomeState]
    OUTCOME_STATE_NO_RECORD: _ClassVar[OutcomeState]
    OUTCOME_STATE_FORGOTTEN: _ClassVar[OutcomeState]

class Wait(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WAIT_UNSPECIFIED: _ClassVar[Wait]
    WAIT_FINISHED: _ClassVar[Wait]
    WAIT_DECISION: _ClassVar[Wait]
FEATURE_UNSPECIFIED: Feature
FEATURE_REFUSED: Feature
FEATURE_LOCK_WAITS: Feature
CAPABILITY_UNSPECIFIED: Capability
CAPABILITY_COMMIT_ORDER: Capability
CAPABILITY_OLDEST_FIRST: Capability
ABORT_CAUSE_UNSPECIFIED: AbortCause
ABORT_CAUSE_NONE: AbortCause
ABORT_CAUSE_WITHDRAWN: AbortCause
ABORT_CAUSE_LONE_COMMIT: AbortCause
ABORT_CAUSE_SUSPECTED_LONE_COMMIT: AbortCause
ABORT_CAUSE_DEADLOCK: AbortCause
ABORT_CAUSE_DEADLOCK_WITH_ITSELF: AbortCause
ABORT_CAUSE_OUTAGE: AbortCause
ABORT_CAUSE_STATEMENT: AbortCause
ABORT_KIND_UNSPECIFIED: AbortKind
ABORT_KIND_REQUESTED: AbortKind
ABORT_KIND_VOTED_NO: AbortKind
ABORT_KIND_LOCAL_FAILURE: AbortKind
ABORT_KIND_LOCK_TIMEOUT: AbortKind
ABORT_KIND_DEADLINE: AbortKind
ABORT_KIND_NOT_ATTACHED: AbortKind
ABORT_KIND_BRANCH_SET_DIFFERS: AbortKind
ABORT_KIND_RESOLVED: AbortKind
ABORT_KIND_OWNER_ENDED: AbortKind
ABORT_KIND_LOG_REFUSED: AbortKind
ABORT_KIND_DEADLOCK: AbortKind
BRANCH_OUTCOME_UNSPECIFIED: BranchOutcome
BRANCH_OUTCOME_COMMITTED: BranchOutcome
BRANCH_OUTCOME_ABORTED: BranchOutcome
BRANCH_OUTCOME_HEURISTIC_COMMITTED: BranchOutcome
BRANCH_OUTCOME_HEURISTIC_ABORTED: BranchOutcome
BRANCH_OUTCOME_HEURISTIC_MIXED: BranchOutcome
BRANCH_OUTCOME_HEURISTIC_HAZARD: BranchOutcome
OUTCOME_STATE_UNSPECIFIED: OutcomeState
OUTCOME_STATE_PENDING: OutcomeState
OUTCOME_STATE_COMMITTED: OutcomeState
OUTCOME_STATE_ABORTED: OutcomeState
OUTCOME_STATE_UNKNOWN: OutcomeState
OUTCOME_STATE_NO_RECORD: OutcomeState
OUTCOME_STATE_FORGOTTEN: OutcomeState
WAIT_UNSPECIFIED: Wait
WAIT_FINISHED: Wait
WAIT_DECISION: Wait

class TransactionId(_message.Message):
    __slots__ = ("incarnation", "gid")
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    incarnation: bytes
    gid: bytes
    def __init__(self, incarnation: _Optional[bytes] = ..., gid: _Optional[bytes] = ...) -> None: ...

class Branch(_message.Message):
    __slots__ = ("id", "resource", "instance", "marker")
    ID_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    id: int
    resource: str
    instance: bytes
    marker: bool
    def __init__(self, id: _Optional[int] = ..., resource: _Optional[str] = ..., instance: _Optional[bytes] = ..., marker: _Optional[bool] = ...) -> None: ...

class Evidence(_message.Message):
    __slots__ = ("execution", "anchor")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    execution: str
    anchor: str
    def __init__(self, execution: _Optional[str] = ..., anchor: _Optional[str] = ...) -> None: ...

class AbortReason(_message.Message):
    __slots__ = ("kind", "message", "exact_kind", "cause", "sqlstate", "constraint")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    EXACT_KIND_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    SQLSTATE_FIELD_NUMBER: _ClassVar[int]
    CONSTRAINT_FIELD_NUMBER: _ClassVar[int]
    kind: AbortKind
    message: str
    exact_kind: AbortKind
    cause: AbortCause
    sqlstate: str
    constraint: str
    def __init__(self, kind: _Optional[_Union[AbortKind, str]] = ..., message: _Optional[str] = ..., exact_kind: _Optional[_Union[AbortKind, str]] = ..., cause: _Optional[_Union[AbortCause, str]] = ..., sqlstate: _Optional[str] = ..., constraint: _Optional[str] = ...) -> None: ...

class Outcome(_message.Message):
    __slots__ = ("state", "reason", "read_only", "unfinished", "heuristic")
    STATE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    HEURISTIC_FIELD_NUMBER: _ClassVar[int]
    state: OutcomeState
    reason: AbortReason
    read_only: bool
    unfinished: _containers.RepeatedCompositeFieldContainer[Branch]
    heuristic: BranchOutcome
    def __init__(self, state: _Optional[_Union[OutcomeState, str]] = ..., reason: _Optional[_Union[AbortReason, _Mapping]] = ..., read_only: _Optional[bool] = ..., unfinished: _Optional[_Iterable[_Union[Branch, _Mapping]]] = ..., heuristic: _Optional[_Union[BranchOutcome, str]] = ...) -> None: ...

class Details(_message.Message):
    __slots__ = ("name", "labels", "traceparent")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    labels: _containers.ScalarMap[str, str]
    traceparent: str
    def __init__(self, name: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., traceparent: _Optional[str] = ...) -> None: ...

class CallError(_message.Message):
    __slots__ = ("code", "message", "reason", "pactum_code", "retry_after")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    PACTUM_CODE_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    reason: str
    pactum_code: str
    retry_after: _duration_pb2.Duration
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., reason: _Optional[str] = ..., pactum_code: _Optional[str] = ..., retry_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...
