from pactum.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GetDecidedRequest(_message.Message):
    __slots__ = ("ids", "with_branches")
    IDS_FIELD_NUMBER: _ClassVar[int]
    WITH_BRANCHES_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedCompositeFieldContainer[_types_pb2.TransactionId]
    with_branches: bool
    def __init__(self, ids: _Optional[_Iterable[_Union[_types_pb2.TransactionId, _Mapping]]] = ..., with_branches: _Optional[bool] = ...) -> None: ...

class GetDecidedResponse(_message.Message):
    __slots__ = ("committed", "unclear")
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    UNCLEAR_FIELD_NUMBER: _ClassVar[int]
    committed: _containers.RepeatedCompositeFieldContainer[DecidedTransaction]
    unclear: _containers.RepeatedCompositeFieldContainer[_types_pb2.TransactionId]
    def __init__(self, committed: _Optional[_Iterable[_Union[DecidedTransaction, _Mapping]]] = ..., unclear: _Optional[_Iterable[_Union[_types_pb2.TransactionId, _Mapping]]] = ...) -> None: ...

class DecidedTransaction(_message.Message):
    __slots__ = ("id", "branches")
    ID_FIELD_NUMBER: _ClassVar[int]
    BRANCHES_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    branches: _containers.RepeatedCompositeFieldContainer[_types_pb2.Branch]
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ..., branches: _Optional[_Iterable[_Union[_types_pb2.Branch, _Mapping]]] = ...) -> None: ...

class GetHiddenRequest(_message.Message):
    __slots__ = ("transactions",)
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[DecidedTransaction]
    def __init__(self, transactions: _Optional[_Iterable[_Union[DecidedTransaction, _Mapping]]] = ...) -> None: ...

class GetHiddenResponse(_message.Message):
    __slots__ = ("hidden",)
    HIDDEN_FIELD_NUMBER: _ClassVar[int]
    hidden: _containers.RepeatedCompositeFieldContainer[DecidedTransaction]
    def __init__(self, hidden: _Optional[_Iterable[_Union[DecidedTransaction, _Mapping]]] = ...) -> None: ...

class GetEnlistedRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: _types_pb2.TransactionId
    def __init__(self, id: _Optional[_Union[_types_pb2.TransactionId, _Mapping]] = ...) -> None: ...

class GetEnlistedResponse(_message.Message):
    __slots__ = ("resources",)
    RESOURCES_FIELD_NUMBER: _ClassVar[int]
    resources: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, resources: _Optional[_Iterable[str]] = ...) -> None: ...
