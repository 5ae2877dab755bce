import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from pactum.v1 import participants_pb2 as _participants_pb2
from pactum.v1 import transactions_pb2 as _transactions_pb2
from pactum.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Concern(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONCERN_UNSPECIFIED: _ClassVar[Concern]
    CONCERN_NONE: _ClassVar[Concern]
    CONCERN_WARNING: _ClassVar[Concern]
    CONCERN_CRITICAL: _ClassVar[Concern]

class WaitingKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WAITING_KIND_UNSPECIFIED: _ClassVar[WaitingKind]
    WAITING_KIND_TRANSACTION: _ClassVar[WaitingKind]
    WAITING_KIND_QUARANTINED: _ClassVar[WaitingKind]
    WAITING_KIND_HEURISTIC: _ClassVar[WaitingKind]

class TransactionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TRANSACTION_STATE_UNSPECIFIED: _ClassVar[TransactionState]
    TRANSACTION_STATE_ACTIVE: _ClassVar[TransactionState]
    TRANSACTION_STATE_PREPARING: _ClassVar[TransactionState]
    TRANSACTION_STATE_DECIDING: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTED: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTED: _ClassVar[TransactionState]
    TRANSACTION_STATE_UNDECIDED: _ClassVar[TransactionState]

class BranchVerdict(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BRANCH_VERDICT_UNSPECIFIED: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_OWNED: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_COMMIT: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_ABORT: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_ORPHAN: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_QUARANTINED: _ClassVar[BranchVerdict]
    BRANCH_VERDICT_UNKNOWN: _ClassVar[BranchVerdict]
CONCERN_UNSPECIFIED: Concern
CONCERN_NONE: Concern
CONCERN_WARNING: Concern
CONCERN_CRITICAL: Concern
WAITING_KIND_UNSPECIFIED: WaitingKind
WAITING_KIND_TRANSACTION: WaitingKind
WAITING_KIND_QUARANTINED: WaitingKind
WAITING_KIND_HEURISTIC: WaitingKind
TRANSACTION_STATE_UNSPECIFIED: TransactionState
TRANSACTION_STATE_ACTIVE: TransactionState
TRANSACTION_STATE_PREPARING: TransactionState
TRANSACTION_STATE_DECIDING: TransactionState
TRANSACTION_STATE_COMMITTING: TransactionState
TRANSACTION_STATE_ABORTING: TransactionState
TRANSACTION_STATE_COMMITTED: TransactionState
TRANSACTION_STATE_ABORTED: TransactionState
TRANSACTION_STATE_UNDECIDED: TransactionState
BRANCH_VERDICT_UNSPECIFIED: BranchVerdict
BRANCH_VERDICT_OWNED: BranchVerdict
BRANCH_VERDICT_COMMIT: BranchVerdict
BRANCH_VERDICT_ABORT: BranchVerdict
BRANCH_VERDICT_ORPHAN: BranchVerdict
BRANCH_VERDICT_QUARANTINED: BranchVerdict
BRANCH_VERDICT_UNKNOWN: BranchVerdict

class GetServerInfoRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetServerInfoResponse(_message.Message):
    __slots__ = ("version", "cluster", "incarnation", "log", "log_available", "transactions_open", "participants_attached", "uptime", "floor", "coordinators", "log_replication", "log_doubted", "log_problem", "log_servers")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    LOG_AVAILABLE_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONS_OPEN_FIELD_NUMBER: _ClassVar[int]
    PARTICIPANTS_ATTACHED_FIELD_NUMBER: _ClassVar[int]
    UPTIME_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    COORDINATORS_FIELD_NUMBER: _ClassVar[int]
    LOG_REPLICATION_FIELD_NUMBER: _ClassVar[int]
    LOG_DOUBTED_FIELD_NUMBER: _ClassVar[int]
    LOG_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    LOG_SERVERS_FIELD_NUMBER: _ClassVar[int]
    version: str
    cluster: str
    incarnation: bytes
    log: str
    log_available: bool
    transactions_open: int
    participants_attached: int
    uptime: _duration_pb2.Duration
    floor: bytes
    coordinators: _containers.RepeatedCompositeFieldContainer[_transactions_pb2.Coordinator]
    log_replication: LogReplication
    log_doubted: int
    log_problem: str
    log_servers: _containers.RepeatedCompositeFieldContainer[LogServer]
    def __init__(self, version: _Optional[str] = ..., cluster: _Optional[str] = ..., incarnation: _Optional[bytes] = ..., log: _Optional[str] = ..., log_available: _Optional[bool] = ..., transactions_open: _Optional[int] = ..., participants_attached: _Optional[int] = ..., uptime: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., floor: _Optional[bytes] = ..., coordinators: _Optional[_Iterable[_Union[_transactions_pb2.Coordinator, _Mapping]]] = ..., log_replication: _Optional[_Union[LogReplication, _Mapping]] = ..., log_doubted: _Optional[int] = ..., log_problem: _Optional[str] = ..., log_servers: _Optional[_Iterable[_Union[LogServer, _Mapping]]] = ...) -> None: ...

class LogServer(_message.Message):
    __slots__ = ("address", "down_for", "problem", "without_vote")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    DOWN_FOR_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_VOTE_FIELD_NUMBER: _ClassVar[int]
    address: str
    down_for: _duration_pb2.Duration
    problem: str
    without_vote: int
    def __init__(self, address: _Optional[str] = ..., down_for: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., problem: _Optional[str] = ..., without_vote: _Optional[int] = ...) -> None: ...

class LogReplication(_message.Message):
    __slots__ = ("configured", "required", "confirmed", "visible")
    CONFIGURED_FIELD_NUMBER: _ClassVar[int]
    REQUIRED_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    VISIBLE_FIELD_NUMBER: _ClassVar[int]
    configured: str
    required: int
    confirmed: int
    visible: bool
    def __init__(self, configured: _Optional[str] = ..., required: _Optional[int] = ..., confirmed: _Optional[int] = ..., visible: _Optional[bool] = ...) -> None: ...

class InDoubt(_message.Message):
    __slots__ = ("transactions_in_doubt", "at_least", "in_doubt_oldest", "prepared")
    TRANSACTIONS_IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_OLDEST_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    transactions_in_doubt: int
    at_least: bool
    in_doubt_oldest: _duration_pb2.Duration
    prepared: _containers.RepeatedCompositeFieldContainer[PreparedTotal]
    def __init__(self, transactions_in_doubt: _Optional[int] = ..., at_least: _Optional[bool] = ..., in_doubt_oldest: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., prepared: _Optional[_Iterable[_Union[PreparedTotal, _Mapping]]] = ...) -> None: ...

class GetHistoryRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetHistoryResponse(_message.Message):
    __slots__ = ("period", "samples")
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    SAMPLES_FIELD_NUMBER: _ClassVar[int]
    period: _duration_pb2.Duration
    samples: _containers.RepeatedCompositeFieldContainer[HistorySample]
    def __init__(self, period: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., samples: _Optional[_Iterable[_Union[HistorySample, _Mapping]]] = ...) -> None: ...

class HistorySample(_message.Message):
    __slots__ = ("committed", "aborted", "in_doubt", "commit_p50", "commit_p99", "log_p50", "log_p99")
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    COMMIT_P50_FIELD_NUMBER: _ClassVar[int]
    COMMIT_P99_FIELD_NUMBER: _ClassVar[int]
    LOG_P50_FIELD_NUMBER: _ClassVar[int]
    LOG_P99_FIELD_NUMBER: _ClassVar[int]
    committed: int
    aborted: int
    in_doubt: int
    commit_p50: _duration_pb2.Duration
    commit_p99: _duration_pb2.Duration
    log_p50: _duration_pb2.Duration
    log_p99: _duration_pb2.Duration
    def __init__(self, committed: _Optional[int] = ..., aborted: _Optional[int] = ..., in_doubt: _Optional[int] = ..., commit_p50: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., commit_p99: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., log_p50: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., log_p99: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Waiting(_message.Message):
    __slots__ = ("kind", "concern", "age", "id", "resources", "cluster", "count", "text", "next", "branches_only")
    KIND_FIELD_NUMBER: _ClassVar[int]
    CONCERN_FIELD_NUMBER: _ClassVar[int]
    AGE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_ONLY_FIELD_NUMBER: _ClassVar[int]
    kind: WaitingKind
    concern: Concern
    age: _duration_pb2.Duration
    id: _types_pb2.TransactionId
    resources: _containers.RepeatedScalarFieldContainer[str]
    cluster: str
    count: int
    text: str
    next: str
    branches_only: bool
    def __init__(self, kind: _Optional[_Union[WaitingKind, str]] = ..., concern: _Optional[_Union[Concern, str]] = ..., age: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., resources: _Optional[_Iterable[str]] = ..., cluster: _Optional[str] = ..., count: _Optional[int] = ..., text: _Optional[str] = ..., next: _Optional[str] = ..., branches_only: _Optional[bool] = ...) -> None: ...

class PreparedTotal(_message.Message):
    __slots__ = ("resource", "count", "at_least", "oldest")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    OLDEST_FIELD_NUMBER: _ClassVar[int]
    resource: str
    count: int
    at_least: bool
    oldest: _duration_pb2.Duration
    def __init__(self, resource: _Optional[str] = ..., count: _Optional[int] = ..., at_least: _Optional[bool] = ..., oldest: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("id", "state", "details", "age", "decided_at", "reason", "branches", "waits_for", "next_attempt_in", "heuristic", "steps", "driven_by", "time_left", "locks")
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    AGE_FIELD_NUMBER: _ClassVar[int]
    DECIDED_AT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    NEXT_ATTEMPT_IN_FIELD_NUMBER: _ClassVar[int]
    HEURISTIC_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    DRIVEN_BY_FIELD_NUMBER: _ClassVar[int]
    TIME_LEFT_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    state: TransactionState
    details: _types_pb2.Details
    age: _duration_pb2.Duration
    decided_at: _timestamp_pb2.Timestamp
    reason: _types_pb2.AbortReason
    branches: _containers.RepeatedCompositeFieldContainer[BranchStatus]
    waits_for: str
    next_attempt_in: _duration_pb2.Duration
    heuristic: _types_pb2.BranchOutcome
    steps: _containers.RepeatedCompositeFieldContainer[TransactionStep]
    driven_by: str
    time_left: _duration_pb2.Duration
    locks: _containers.RepeatedCompositeFieldContainer[LockDependency]
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., state: _Optional[_Union[TransactionState, str]] = ..., details: _Optional[_Union[_types_pb2.Details, _Mapping]] = ..., age: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., decided_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., reason: _Optional[_Union[_types_pb2.AbortReason, _Mapping]] = ..., branches: _Optional[_Iterable[_Union[BranchStatus, _Mapping]]] = ..., waits_for: _Optional[str] = ..., next_attempt_in: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., heuristic: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ..., steps: _Optional[_Iterable[_Union[TransactionStep, _Mapping]]] = ..., driven_by: _Optional[str] = ..., time_left: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., locks: _Optional[_Iterable[_Union[LockDependency, _Mapping]]] = ...) -> None: ...

class LockDependency(_message.Message):
    __slots__ = ("resource", "waiting", "transaction", "session", "known_for")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FOR_FIELD_NUMBER: _ClassVar[int]
    resource: str
    waiting: bytes
    transaction: bytes
    session: str
    known_for: _duration_pb2.Duration
    def __init__(self, resource: _Optional[str] = ..., waiting: _Optional[bytes] = ..., transaction: _Optional[bytes] = ..., session: _Optional[str] = ..., known_for: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class TransactionStep(_message.Message):
    __slots__ = ("at", "step", "branch", "detail")
    AT_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    at: _duration_pb2.Duration
    step: str
    branch: int
    detail: str
    def __init__(self, at: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., step: _Optional[str] = ..., branch: _Optional[int] = ..., detail: _Optional[str] = ...) -> None: ...

class BranchStatus(_message.Message):
    __slots__ = ("branch", "vote", "evidence", "outcome", "attempts", "last_error", "attached", "report", "next_attempt_in")
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    VOTE_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    NEXT_ATTEMPT_IN_FIELD_NUMBER: _ClassVar[int]
    branch: _types_pb2.Branch
    vote: str
    evidence: _types_pb2.Evidence
    outcome: _types_pb2.BranchOutcome
    attempts: int
    last_error: str
    attached: bool
    report: BranchReport
    next_attempt_in: _duration_pb2.Duration
    def __init__(self, branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., vote: _Optional[str] = ..., evidence: _Optional[_Union[_types_pb2.Evidence, _Mapping]] = ..., outcome: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ..., attempts: _Optional[int] = ..., last_error: _Optional[str] = ..., attached: _Optional[bool] = ..., report: _Optional[_Union[BranchReport, _Mapping]] = ..., next_attempt_in: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class BranchReport(_message.Message):
    __slots__ = ("answered", "problem", "finding")
    ANSWERED_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    FINDING_FIELD_NUMBER: _ClassVar[int]
    answered: bool
    problem: str
    finding: _participants_pb2.BranchFinding
    def __init__(self, answered: _Optional[bool] = ..., problem: _Optional[str] = ..., finding: _Optional[_Union[_participants_pb2.BranchFinding, _Mapping]] = ...) -> None: ...

class ListTransactionsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "state", "in_doubt", "older_than", "finished", "filter")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    OLDER_THAN_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    state: TransactionState
    in_doubt: bool
    older_than: _duration_pb2.Duration
    finished: bool
    filter: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., state: _Optional[_Union[TransactionState, str]] = ..., in_doubt: _Optional[bool] = ..., older_than: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., finished: _Optional[bool] = ..., filter: _Optional[str] = ...) -> None: ...

class ListTransactionsResponse(_message.Message):
    __slots__ = ("transactions", "next_page_token")
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[Transaction]
    next_page_token: str
    def __init__(self, transactions: _Optional[_Iterable[_Union[Transaction, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class InspectTransactionRequest(_message.Message):
    __slots__ = ("gid", "examine")
    GID_FIELD_NUMBER: _ClassVar[int]
    EXAMINE_FIELD_NUMBER: _ClassVar[int]
    gid: str
    examine: bool
    def __init__(self, gid: _Optional[str] = ..., examine: _Optional[bool] = ...) -> None: ...

class InspectTransactionResponse(_message.Message):
    __slots__ = ("transaction",)
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    transaction: Transaction
    def __init__(self, transaction: _Optional[_Union[Transaction, _Mapping]] = ...) -> None: ...

class WatchTransactionRequest(_message.Message):
    __slots__ = ("gid",)
    GID_FIELD_NUMBER: _ClassVar[int]
    gid: str
    def __init__(self, gid: _Optional[str] = ...) -> None: ...

class WatchTransactionResponse(_message.Message):
    __slots__ = ("transaction",)
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    transaction: Transaction
    def __init__(self, transaction: _Optional[_Union[Transaction, _Mapping]] = ...) -> None: ...

class WatchTransactionsRequest(_message.Message):
    __slots__ = ("list",)
    LIST_FIELD_NUMBER: _ClassVar[int]
    list: ListTransactionsRequest
    def __init__(self, list: _Optional[_Union[ListTransactionsRequest, _Mapping]] = ...) -> None: ...

class WatchTransactionsResponse(_message.Message):
    __slots__ = ("transactions", "more")
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[Transaction]
    more: bool
    def __init__(self, transactions: _Optional[_Iterable[_Union[Transaction, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class GetConfigRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetConfigResponse(_message.Message):
    __slots__ = ("settings",)
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    settings: _containers.RepeatedCompositeFieldContainer[Setting]
    def __init__(self, settings: _Optional[_Iterable[_Union[Setting, _Mapping]]] = ...) -> None: ...

class Setting(_message.Message):
    __slots__ = ("key", "value", "origin")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: str
    origin: str
    def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ..., origin: _Optional[str] = ...) -> None: ...

class GetLogStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetLogStatusResponse(_message.Message):
    __slots__ = ("facts", "write_latency", "clock_difference", "incarnations", "servers")
    FACTS_FIELD_NUMBER: _ClassVar[int]
    WRITE_LATENCY_FIELD_NUMBER: _ClassVar[int]
    CLOCK_DIFFERENCE_FIELD_NUMBER: _ClassVar[int]
    INCARNATIONS_FIELD_NUMBER: _ClassVar[int]
    SERVERS_FIELD_NUMBER: _ClassVar[int]
    facts: _containers.RepeatedCompositeFieldContainer[Fact]
    write_latency: _duration_pb2.Duration
    clock_difference: _duration_pb2.Duration
    incarnations: _containers.RepeatedCompositeFieldContainer[IncarnationStatus]
    servers: _containers.RepeatedCompositeFieldContainer[LogServer]
    def __init__(self, facts: _Optional[_Iterable[_Union[Fact, _Mapping]]] = ..., write_latency: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., clock_difference: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., incarnations: _Optional[_Iterable[_Union[IncarnationStatus, _Mapping]]] = ..., servers: _Optional[_Iterable[_Union[LogServer, _Mapping]]] = ...) -> None: ...

class Fact(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...

class IncarnationStatus(_message.Message):
    __slots__ = ("incarnation", "address", "started_at", "ended_at", "recovered", "doubted")
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_FIELD_NUMBER: _ClassVar[int]
    RECOVERED_FIELD_NUMBER: _ClassVar[int]
    DOUBTED_FIELD_NUMBER: _ClassVar[int]
    incarnation: bytes
    address: str
    started_at: _timestamp_pb2.Timestamp
    ended_at: _timestamp_pb2.Timestamp
    recovered: bool
    doubted: bool
    def __init__(self, incarnation: _Optional[bytes] = ..., address: _Optional[str] = ..., started_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., ended_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., recovered: _Optional[bool] = ..., doubted: _Optional[bool] = ...) -> None: ...

class ListBranchesRequest(_message.Message):
    __slots__ = ("resource", "stuck", "limit")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    resource: str
    stuck: bool
    limit: int
    def __init__(self, resource: _Optional[str] = ..., stuck: _Optional[bool] = ..., limit: _Optional[int] = ...) -> None: ...

class ListBranchesResponse(_message.Message):
    __slots__ = ("branches", "problems")
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    branches: _containers.RepeatedCompositeFieldContainer[PreparedBranch]
    problems: _containers.RepeatedCompositeFieldContainer[ResourceProblem]
    def __init__(self, branches: _Optional[_Iterable[_Union[PreparedBranch, _Mapping]]] = ..., problems: _Optional[_Iterable[_Union[ResourceProblem, _Mapping]]] = ...) -> None: ...

class ResourceProblem(_message.Message):
    __slots__ = ("resource", "problem")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    resource: str
    problem: str
    def __init__(self, resource: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class PreparedBranch(_message.Message):
    __slots__ = ("resource", "finding", "verdict", "explanation")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    FINDING_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    resource: str
    finding: _participants_pb2.BranchFinding
    verdict: BranchVerdict
    explanation: str
    def __init__(self, resource: _Optional[str] = ..., finding: _Optional[_Union[_participants_pb2.BranchFinding, _Mapping]] = ..., verdict: _Optional[_Union[BranchVerdict, str]] = ..., explanation: _Optional[str] = ...) -> None: ...

class ListHeuristicsRequest(_message.Message):
    __slots__ = ("page_size", "page_token")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListHeuristicsResponse(_message.Message):
    __slots__ = ("heuristics", "next_page_token")
    HEURISTICS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    heuristics: _containers.RepeatedCompositeFieldContainer[Heuristic]
    next_page_token: str
    def __init__(self, heuristics: _Optional[_Iterable[_Union[Heuristic, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class Heuristic(_message.Message):
    __slots__ = ("id", "branch", "outcome", "recorded_at", "decision")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RECORDED_AT_FIELD_NUMBER: _ClassVar[int]
    DECISION_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branch: _types_pb2.Branch
    outcome: _types_pb2.BranchOutcome
    recorded_at: _timestamp_pb2.Timestamp
    decision: _types_pb2.BranchOutcome
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branch: _Optional[_Union[_types_pb2.Branch, _Mapping]] = ..., outcome: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ..., recorded_at: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., decision: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ...) -> None: ...

class Act(_message.Message):
    __slots__ = ("retry", "resolve", "overrule", "forget", "release", "drain", "resume")
    RETRY_FIELD_NUMBER: _ClassVar[int]
    RESOLVE_FIELD_NUMBER: _ClassVar[int]
    OVERRULE_FIELD_NUMBER: _ClassVar[int]
    FORGET_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    retry: RetryAct
    resolve: ResolveAct
    overrule: OverruleAct
    forget: ForgetAct
    release: ReleaseAct
    drain: DrainAct
    resume: ResumeAct
    def __init__(self, retry: _Optional[_Union[RetryAct, _Mapping]] = ..., resolve: _Optional[_Union[ResolveAct, _Mapping]] = ..., overrule: _Optional[_Union[OverruleAct, _Mapping]] = ..., forget: _Optional[_Union[ForgetAct, _Mapping]] = ..., release: _Optional[_Union[ReleaseAct, _Mapping]] = ..., drain: _Optional[_Union[DrainAct, _Mapping]] = ..., resume: _Optional[_Union[ResumeAct, _Mapping]] = ...) -> None: ...

class RetryAct(_message.Message):
    __slots__ = ("gid",)
    GID_FIELD_NUMBER: _ClassVar[int]
    gid: str
    def __init__(self, gid: _Optional[str] = ...) -> None: ...

class ResolveAct(_message.Message):
    __slots__ = ("gid",)
    GID_FIELD_NUMBER: _ClassVar[int]
    gid: str
    def __init__(self, gid: _Optional[str] = ...) -> None: ...

class OverruleAct(_message.Message):
    __slots__ = ("gid", "resource", "branch", "commit")
    GID_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    gid: str
    resource: str
    branch: int
    commit: bool
    def __init__(self, gid: _Optional[str] = ..., resource: _Optional[str] = ..., branch: _Optional[int] = ..., commit: _Optional[bool] = ...) -> None: ...

class ForgetAct(_message.Message):
    __slots__ = ("gid",)
    GID_FIELD_NUMBER: _ClassVar[int]
    gid: str
    def __init__(self, gid: _Optional[str] = ...) -> None: ...

class ReleaseAct(_message.Message):
    __slots__ = ("incarnation",)
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    incarnation: bytes
    def __init__(self, incarnation: _Optional[bytes] = ...) -> None: ...

class DrainAct(_message.Message):
    __slots__ = ("resource", "instance")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    resource: str
    instance: bytes
    def __init__(self, resource: _Optional[str] = ..., instance: _Optional[bytes] = ...) -> None: ...

class ResumeAct(_message.Message):
    __slots__ = ("resource", "instance")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    resource: str
    instance: bytes
    def __init__(self, resource: _Optional[str] = ..., instance: _Optional[bytes] = ...) -> None: ...

class PlanActRequest(_message.Message):
    __slots__ = ("act",)
    ACT_FIELD_NUMBER: _ClassVar[int]
    act: Act
    def __init__(self, act: _Optional[_Union[Act, _Mapping]] = ...) -> None: ...

class PlanActResponse(_message.Message):
    __slots__ = ("plan",)
    PLAN_FIELD_NUMBER: _ClassVar[int]
    plan: Plan
    def __init__(self, plan: _Optional[_Union[Plan, _Mapping]] = ...) -> None: ...

class Plan(_message.Message):
    __slots__ = ("act", "title", "facts", "steps", "risk", "heuristic", "refusal", "hash", "command", "transaction", "confirmation", "name")
    ACT_FIELD_NUMBER: _ClassVar[int]
    TITLE_FIELD_NUMBER: _ClassVar[int]
    FACTS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    RISK_FIELD_NUMBER: _ClassVar[int]
    HEURISTIC_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    HASH_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    CONFIRMATION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    act: Act
    title: str
    facts: _containers.RepeatedScalarFieldContainer[str]
    steps: _containers.RepeatedScalarFieldContainer[str]
    risk: str
    heuristic: _types_pb2.BranchOutcome
    refusal: _types_pb2.CallError
    hash: str
    command: str
    transaction: Transaction
    confirmation: str
    name: str
    def __init__(self, act: _Optional[_Union[Act, _Mapping]] = ..., title: _Optional[str] = ..., facts: _Optional[_Iterable[str]] = ..., steps: _Optional[_Iterable[str]] = ..., risk: _Optional[str] = ..., heuristic: _Optional[_Union[_types_pb2.BranchOutcome, str]] = ..., refusal: _Optional[_Union[_types_pb2.CallError, _Mapping]] = ..., hash: _Optional[str] = ..., command: _Optional[str] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ..., confirmation: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class PerformActRequest(_message.Message):
    __slots__ = ("act", "plan_hash", "reason", "who")
    ACT_FIELD_NUMBER: _ClassVar[int]
    PLAN_HASH_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    act: Act
    plan_hash: str
    reason: str
    who: str
    def __init__(self, act: _Optional[_Union[Act, _Mapping]] = ..., plan_hash: _Optional[str] = ..., reason: _Optional[str] = ..., who: _Optional[str] = ...) -> None: ...

class PerformActResponse(_message.Message):
    __slots__ = ("summary", "audit_number", "transaction")
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    AUDIT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    summary: str
    audit_number: int
    transaction: Transaction
    def __init__(self, summary: _Optional[str] = ..., audit_number: _Optional[int] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ...) -> None: ...

class ListAuditRequest(_message.Message):
    __slots__ = ("page_size", "after", "before")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    after: int
    before: int
    def __init__(self, page_size: _Optional[int] = ..., after: _Optional[int] = ..., before: _Optional[int] = ...) -> None: ...

class ListAuditResponse(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[AuditEntry]
    def __init__(self, entries: _Optional[_Iterable[_Union[AuditEntry, _Mapping]]] = ...) -> None: ...

class AuditEntry(_message.Message):
    __slots__ = ("number", "at_microseconds", "kind", "begun", "who", "origin", "act", "target", "reason", "plan", "before", "after", "result", "incarnation", "previous", "hash")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    AT_MICROSECONDS_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    BEGUN_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    ACT_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    PLAN_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    HASH_FIELD_NUMBER: _ClassVar[int]
    number: int
    at_microseconds: int
    kind: str
    begun: int
    who: str
    origin: str
    act: str
    target: str
    reason: str
    plan: str
    before: str
    after: str
    result: str
    incarnation: bytes
    previous: bytes
    hash: bytes
    def __init__(self, number: _Optional[int] = ..., at_microseconds: _Optional[int] = ..., kind: _Optional[str] = ..., begun: _Optional[int] = ..., who: _Optional[str] = ..., origin: _Optional[str] = ..., act: _Optional[str] = ..., target: _Optional[str] = ..., reason: _Optional[str] = ..., plan: _Optional[str] = ..., before: _Optional[str] = ..., after: _Optional[str] = ..., result: _Optional[str] = ..., incarnation: _Optional[bytes] = ..., previous: _Optional[bytes] = ..., hash: _Optional[bytes] = ...) -> None: ...

class ListParticipantsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListParticipantsResponse(_message.Message):
    __slots__ = ("participants",)
    PARTICIPANTS_FIELD_NUMBER: _ClassVar[int]
    participants: _containers.RepeatedCompositeFieldContainer[Participant]
    def __init__(self, participants: _Optional[_Iterable[_Union[Participant, _Mapping]]] = ...) -> None: ...

class Participant(_message.Message):
    __slots__ = ("resource", "instance", "identity", "marker", "peer", "version", "attached_for", "branches_open", "draining", "settings")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ATTACHED_FOR_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_OPEN_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    resource: str
    instance: bytes
    identity: str
    marker: bool
    peer: str
    version: str
    attached_for: _duration_pb2.Duration
    branches_open: int
    draining: bool
    settings: _containers.ScalarMap[str, str]
    def __init__(self, resource: _Optional[str] = ..., instance: _Optional[bytes] = ..., identity: _Optional[str] = ..., marker: _Optional[bool] = ..., peer: _Optional[str] = ..., version: _Optional[str] = ..., attached_for: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., branches_open: _Optional[int] = ..., draining: _Optional[bool] = ..., settings: _Optional[_Mapping[str, str]] = ...) -> None: ...
