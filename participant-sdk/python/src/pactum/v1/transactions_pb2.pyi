import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from pactum.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class BeginRequest(_message.Message):
    __slots__ = ("details", "timeout", "request_id", "separate_branches")
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    SEPARATE_BRANCHES_FIELD_NUMBER: _ClassVar[int]
    details: _types_pb2.Details
    timeout: _duration_pb2.Duration
    request_id: str
    separate_branches: bool
    def __init__(self, details: _Optional[_Union[_types_pb2.Details, _Mapping]] = ..., timeout: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[str] = ..., separate_branches: _Optional[bool] = ...) -> None: ...

class BeginResponse(_message.Message):
    __slots__ = ("id", "context")
    ID_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    context: str
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., context: _Optional[str] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("branch", "resource", "name", "payload")
    BRANCH_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    branch: int
    resource: str
    name: str
    payload: bytes
    def __init__(self, branch: _Optional[int] = ..., resource: _Optional[str] = ..., name: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...

class SubmitRequest(_message.Message):
    __slots__ = ("id", "operations", "details", "timeout", "wait")
    ID_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    details: _types_pb2.Details
    timeout: _duration_pb2.Duration
    wait: _types_pb2.Wait
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., details: _Optional[_Union[_types_pb2.Details, _Mapping]] = ..., timeout: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., wait: _Optional[_Union[_types_pb2.Wait, str]] = ...) -> None: ...

class SubmitResponse(_message.Message):
    __slots__ = ("outcome",)
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    outcome: _types_pb2.Outcome
    def __init__(self, outcome: _Optional[_Union[_types_pb2.Outcome, _Mapping]] = ...) -> None: ...

class CommitRequest(_message.Message):
    __slots__ = ("id", "branches", "wait", "details", "timeout")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branches: _containers.RepeatedCompositeFieldContainer[_types_pb2.Branch]
    wait: _types_pb2.Wait
    details: _types_pb2.Details
    timeout: _duration_pb2.Duration
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branches: _Optional[_Iterable[_Union[_types_pb2.Branch, _Mapping]]] = ..., wait: _Optional[_Union[_types_pb2.Wait, str]] = ..., details: _Optional[_Union[_types_pb2.Details, _Mapping]] = ..., timeout: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class CommitResponse(_message.Message):
    __slots__ = ("outcome",)
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    outcome: _types_pb2.Outcome
    def __init__(self, outcome: _Optional[_Union[_types_pb2.Outcome, _Mapping]] = ...) -> None: ...

class AbortRequest(_message.Message):
    __slots__ = ("id", "branches", "message")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branches: _containers.RepeatedCompositeFieldContainer[_types_pb2.Branch]
    message: str
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branches: _Optional[_Iterable[_Union[_types_pb2.Branch, _Mapping]]] = ..., message: _Optional[str] = ...) -> None: ...

class AbortResponse(_message.Message):
    __slots__ = ("outcome",)
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    outcome: _types_pb2.Outcome
    def __init__(self, outcome: _Optional[_Union[_types_pb2.Outcome, _Mapping]] = ...) -> None: ...

class GetTransactionRequest(_message.Message):
    __slots__ = ("id", "branches")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branches: _containers.RepeatedCompositeFieldContainer[_types_pb2.Branch]
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branches: _Optional[_Iterable[_Union[_types_pb2.Branch, _Mapping]]] = ...) -> None: ...

class GetTransactionResponse(_message.Message):
    __slots__ = ("outcome",)
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    outcome: _types_pb2.Outcome
    def __init__(self, outcome: _Optional[_Union[_types_pb2.Outcome, _Mapping]] = ...) -> None: ...

class PipelineRequest(_message.Message):
    __slots__ = ("calls",)
    CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[PipelineCall]
    def __init__(self, calls: _Optional[_Iterable[_Union[PipelineCall, _Mapping]]] = ...) -> None: ...

class PipelineCall(_message.Message):
    __slots__ = ("call_id", "commit", "submit", "abort", "get_transaction")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    GET_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    commit: CommitRequest
    submit: SubmitRequest
    abort: AbortRequest
    get_transaction: GetTransactionRequest
    def __init__(self, call_id: _Optional[int] = ..., commit: _Optional[_Union[CommitRequest, _Mapping]] = ..., submit: _Optional[_Union[SubmitRequest, _Mapping]] = ..., abort: _Optional[_Union[AbortRequest, _Mapping]] = ..., get_transaction: _Optional[_Union[GetTransactionRequest, _Mapping]] = ...) -> None: ...

class PipelineResponse(_message.Message):
    __slots__ = ("welcome", "answers")
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    welcome: Welcome
    answers: _containers.RepeatedCompositeFieldContainer[PipelineAnswer]
    def __init__(self, welcome: _Optional[_Union[Welcome, _Mapping]] = ..., answers: _Optional[_Iterable[_Union[PipelineAnswer, _Mapping]]] = ...) -> None: ...

class Welcome(_message.Message):
    __slots__ = ("cluster", "incarnation", "floor", "coordinators", "features", "log_clock", "gid_mark", "gid_ceiling")
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    FLOOR_FIELD_NUMBER: _ClassVar[int]
    COORDINATORS_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    LOG_CLOCK_FIELD_NUMBER: _ClassVar[int]
    GID_MARK_FIELD_NUMBER: _ClassVar[int]
    GID_CEILING_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    incarnation: bytes
    floor: bytes
    coordinators: _containers.RepeatedCompositeFieldContainer[Coordinator]
    features: _containers.RepeatedScalarFieldContainer[_types_pb2.Feature]
    log_clock: _timestamp_pb2.Timestamp
    gid_mark: bytes
    gid_ceiling: int
    def __init__(self, cluster: _Optional[str] = ..., incarnation: _Optional[bytes] = ..., floor: _Optional[bytes] = ..., coordinators: _Optional[_Iterable[_Union[Coordinator, _Mapping]]] = ..., features: _Optional[_Iterable[_Union[_types_pb2.Feature, str]]] = ..., log_clock: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., gid_mark: _Optional[bytes] = ..., gid_ceiling: _Optional[int] = ...) -> None: ...

class Coordinator(_message.Message):
    __slots__ = ("incarnation", "address")
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    incarnation: bytes
    address: str
    def __init__(self, incarnation: _Optional[bytes] = ..., address: _Optional[str] = ...) -> None: ...

class PipelineAnswer(_message.Message):
    __slots__ = ("call_id", "outcome", "error")
    CALL_ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    call_id: int
    outcome: _types_pb2.Outcome
    error: _types_pb2.CallError
    def __init__(self, call_id: _Optional[int] = ..., outcome: _Optional[_Union[_types_pb2.Outcome, _Mapping]] = ..., error: _Optional[_Union[_types_pb2.CallError, _Mapping]] = ...) -> None: ...
