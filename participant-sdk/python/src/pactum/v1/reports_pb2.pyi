from pactum.v1 import admin_pb2 as _admin_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ReportKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPORT_KIND_UNSPECIFIED: _ClassVar[ReportKind]
    REPORT_KIND_DATABASE: _ClassVar[ReportKind]
    REPORT_KIND_MESSAGES: _ClassVar[ReportKind]

class FailureKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FAILURE_KIND_UNSPECIFIED: _ClassVar[FailureKind]
    FAILURE_KIND_APPLICATION: _ClassVar[FailureKind]
    FAILURE_KIND_PACTUM: _ClassVar[FailureKind]
REPORT_KIND_UNSPECIFIED: ReportKind
REPORT_KIND_DATABASE: ReportKind
REPORT_KIND_MESSAGES: ReportKind
FAILURE_KIND_UNSPECIFIED: FailureKind
FAILURE_KIND_APPLICATION: FailureKind
FAILURE_KIND_PACTUM: FailureKind

class ReportRequest(_message.Message):
    __slots__ = ("instance", "problems")
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    instance: bytes
    problems: _containers.RepeatedCompositeFieldContainer[_admin_pb2.Waiting]
    def __init__(self, instance: _Optional[bytes] = ..., problems: _Optional[_Iterable[_Union[_admin_pb2.Waiting, _Mapping]]] = ...) -> None: ...

class ReportResponse(_message.Message):
    __slots__ = ("not_ready",)
    NOT_READY_FIELD_NUMBER: _ClassVar[int]
    not_ready: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, not_ready: _Optional[_Iterable[str]] = ...) -> None: ...
