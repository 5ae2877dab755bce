"""Texts that other languages read, and the generated code."""

import pickle
import subprocess
import sys
import traceback
from collections.abc import Iterable
from functools import partial
from importlib import import_module
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet

import pactum
from pactum._client import settle
from pactum._postgres import Anchor, full_xid
from pactum.v1 import types_pb2

CONTEXT = "0199c3d0aaaa70008000000000000001-0199c3d0bbbb70008000000000000002-1500"
BRANCH = "00000000000000ab:bank-a:0199c3d0cccc70008000000000000003:1"


def test_a_context_reads_back_as_itself() -> None:
    context = pactum.Context.parse(CONTEXT)
    assert context.id == "0199c3d0-bbbb-7000-8000-000000000002" and 0 < context.time_left <= 1.5
    assert context.header().startswith(CONTEXT[:66])
    assert context.enlisted_header() == "more"
    context.record([BRANCH])
    assert context.enlisted_header() == BRANCH


@pytest.mark.parametrize(
    "bad", ["", " " + CONTEXT, CONTEXT + "\n", CONTEXT.upper(), CONTEXT[:-4] + "01", CONTEXT[:-4] + "3600001", "0" * 74]
)
def test_a_context_in_any_other_spelling_is_refused(bad: str) -> None:
    with pytest.raises(ValueError, match="malformed"):
        pactum.Context.parse(bad)


def test_what_is_not_understood_can_never_be_committed() -> None:
    for value in ["nonsense", "", "too-many", f"{BRANCH},,more"]:
        context = pactum.Context.parse(CONTEXT)
        context.header()
        context.record([value])
        assert context.enlisted_header() == "too-many"


def test_a_live_xid_is_rebuilt_across_the_epoch_on_both_sides() -> None:
    epoch = 2**32
    assert full_xid(990, 1000) == 990
    assert full_xid(3, epoch * 7 + 5) == epoch * 7 + 3
    assert full_xid(epoch - 1, epoch * 7 + 5) == epoch * 7 - 1
    assert full_xid(4, epoch * 7 - 2) == epoch * 7 + 4


def test_an_anchor_is_written_as_in_rust() -> None:
    assert str(Anchor.of("7431", "0000001A", "2F/A0")) == "7431/0000001A/2F/A0"


def test_files_for_tls_that_are_not_complete_are_refused(tmp_path: Path) -> None:
    """gRPC ends the process for them."""
    key = tmp_path / "key.pem"
    key.touch()
    with pytest.raises(pactum.Refused, match="both"):
        pactum.Tls(certificate=key)
    with (
        pactum.connect("https://127.0.0.1:1", tls=pactum.Tls(certificate=key, key=key)),
        pytest.raises(pactum.Refused, match="key.pem is empty"),
        pactum.transaction(timeout=0.1),
    ):
        pass


def test_tls_is_refused_with_a_plain_address() -> None:
    with pytest.raises(pactum.Refused, match="without TLS"):
        pactum.connect("https://127.0.0.1:1", "http://127.0.0.1:1", tls=pactum.Tls())


@pytest.mark.parametrize(
    "address",
    [
        "postgresql+psycopg://me:SECRET@host/a?sslmode=require",
        " postgresql://me:SECRET@host/a?sslmode=require",
        "postgresql://me:SECRET%@host/a",
        "postgresql://me:SECRET%ff@host/a",
        "postgresql://me:my@SECRET@host/a",
        "postgresql://me:SECRET/x@host/a",
        "postgresql://me:12/SECRET@host/a",
        "host=a password=my SECRET",
        "http://me:SECRET@host:7600",
        "http://me:SECRET/@host",
    ],
)
def test_no_error_has_a_password(address: str) -> None:
    for use in (partial(pactum.Postgres, "a"), partial(pactum.Postgres, conninfo=""), pactum.connect):
        with pytest.raises(pactum.Refused) as refused:
            use(address)
        assert "SECRET" not in "".join(traceback.format_exception(refused.value))
        assert refused.value.__context__ is None


def test_a_plain_equals_sign_in_a_parameter_is_explained() -> None:
    with pytest.raises(pactum.Refused, match="%3D for ="):
        pactum.Postgres("a", "postgresql://me@host/a?options=-cpactum.durable_storage=on")


def test_a_hazard_is_not_blamed_on_an_operator() -> None:
    with pytest.raises(pactum.HeuristicOutcome, match="not known") as hazard:
        settle(types_pb2.Outcome(heuristic=types_pb2.BRANCH_OUTCOME_HEURISTIC_HAZARD))
    assert "by hand" not in str(hazard.value)
    with pytest.raises(pactum.HeuristicOutcome, match="by hand"):
        settle(types_pb2.Outcome(heuristic=types_pb2.BRANCH_OUTCOME_HEURISTIC_ABORTED))


def test_errors_can_be_sent_to_another_process() -> None:
    for error in (pactum.OutcomeUnknown("7", "lost"), pactum.Aborted("no", can_retry=True)):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_the_generated_code_belongs_to_the_proto_files(tmp_path: Path) -> None:
    """If this fails, run `python -m grpc_tools.protoc` as the README of this package says."""
    root = Path(__file__).parents[3] / "proto"
    names = [module.name.removesuffix("_pb2.py") for module in Path(types_pb2.__file__).parent.glob("*_pb2.py")]
    files = [f"pactum/v1/{name}.proto" for name in names]
    output = tmp_path / "set"
    command = ["-m", "grpc_tools.protoc", f"-I{root}", f"--descriptor_set_out={output}", *files]
    subprocess.run([sys.executable, *command], check=True)

    def plain(messages: Iterable[DescriptorProto]) -> None:
        for message in messages:
            plain(message.nested_type)
            for field in message.field:
                field.ClearField("json_name")  # protoc adds it here, and leaves it out in the generated code

    for file in FileDescriptorSet.FromString(output.read_bytes()).file:
        plain(file.message_type)
        committed = import_module(f"pactum.v1.{Path(file.name).stem}_pb2").DESCRIPTOR.serialized_pb
        assert FileDescriptorProto.FromString(committed) == file, file.name
