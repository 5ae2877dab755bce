from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SnapshotStep(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SNAPSHOT_STEP_UNSPECIFIED: _ClassVar[SnapshotStep]
    SNAPSHOT_STEP_LIST: _ClassVar[SnapshotStep]
    SNAPSHOT_STEP_TAKE: _ClassVar[SnapshotStep]
    SNAPSHOT_STEP_PROVED: _ClassVar[SnapshotStep]
    SNAPSHOT_STEP_REFUSED: _ClassVar[SnapshotStep]
SNAPSHOT_STEP_UNSPECIFIED: SnapshotStep
SNAPSHOT_STEP_LIST: SnapshotStep
SNAPSHOT_STEP_TAKE: SnapshotStep
SNAPSHOT_STEP_PROVED: SnapshotStep
SNAPSHOT_STEP_REFUSED: SnapshotStep

class TakeSnapshotRequest(_message.Message):
    __slots__ = ("done", "databases")
    DONE_FIELD_NUMBER: _ClassVar[int]
    DATABASES_FIELD_NUMBER: _ClassVar[int]
    done: SnapshotStep
    databases: _containers.RepeatedCompositeFieldContainer[SnapshotDatabase]
    def __init__(self, done: _Optional[_Union[SnapshotStep, str]] = ..., databases: _Optional[_Iterable[_Union[SnapshotDatabase, _Mapping]]] = ...) -> None: ...

class SnapshotDatabase(_message.Message):
    __slots__ = ("resource", "prepared")
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    PREPARED_FIELD_NUMBER: _ClassVar[int]
    resource: str
    prepared: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, resource: _Optional[str] = ..., prepared: _Optional[_Iterable[str]] = ...) -> None: ...

class TakeSnapshotResponse(_message.Message):
    __slots__ = ("step", "problem", "temporary")
    STEP_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    TEMPORARY_FIELD_NUMBER: _ClassVar[int]
    step: SnapshotStep
    problem: str
    temporary: bool
    def __init__(self, step: _Optional[_Union[SnapshotStep, str]] = ..., problem: _Optional[str] = ..., temporary: _Optional[bool] = ...) -> None: ...
