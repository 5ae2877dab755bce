from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ReportOutageRequest(_message.Message):
    __slots__ = ("instance", "resource", "problem")
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    instance: bytes
    resource: str
    problem: str
    def __init__(self, instance: _Optional[bytes] = ..., resource: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class ReportOutageResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetStalledRequest(_message.Message):
    __slots__ = ("gids",)
    GIDS_FIELD_NUMBER: _ClassVar[int]
    gids: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, gids: _Optional[_Iterable[bytes]] = ...) -> None: ...

class GetStalledResponse(_message.Message):
    __slots__ = ("stalled", "has_outages")
    STALLED_FIELD_NUMBER: _ClassVar[int]
    HAS_OUTAGES_FIELD_NUMBER: _ClassVar[int]
    stalled: _containers.RepeatedCompositeFieldContainer[StalledTransaction]
    has_outages: bool
    def __init__(self, stalled: _Optional[_Iterable[_Union[StalledTransaction, _Mapping]]] = ..., has_outages: _Optional[bool] = ...) -> None: ...

class StalledTransaction(_message.Message):
    __slots__ = ("gid", "outage")
    GID_FIELD_NUMBER: _ClassVar[int]
    OUTAGE_FIELD_NUMBER: _ClassVar[int]
    gid: bytes
    outage: str
    def __init__(self, gid: _Optional[bytes] = ..., outage: _Optional[str] = ...) -> None: ...
