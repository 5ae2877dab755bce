"""Addresses that lead to no coordinator, and answers that are lost."""

import contextlib
from typing import Any

import grpc
import pytest
from support import Coordinator, Database, add, grpc_server

import pactum
from pactum._channel import CallFailed, Target
from pactum._client import settle
from pactum._spelling import is_outage
from pactum.v1 import types_pb2 as types


def server(**answers: Any) -> contextlib.AbstractContextManager[str]:
    """The address of a server that knows only these calls."""

    class Calls(grpc.GenericRpcHandler):
        def service(self, details: Any) -> Any:
            answer = answers.get(details.method.rpartition("/")[2])
            return answer and grpc.unary_unary_rpc_method_handler(lambda *_: answer.SerializeToString())

    return grpc_server(Calls())


def test_the_port_for_operators_is_suspected() -> None:
    with server() as address, pactum.connect(address), pytest.raises(pactum.Refused, match="operators' port"):
        pactum.transaction().__enter__()


def test_one_refusal_does_not_make_the_outcome_unknown(
    coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = Target.call

    def lose_the_answer(*arguments: Any, **options: Any) -> None:
        monkeypatch.undo()
        call(*arguments, **options)
        raise CallFailed("the answer was lost")

    database = pactum.Postgres("orders", orders.url)
    with server() as wrong, pactum.connect(coordinator.url, wrong, databases=[database]):
        with pactum.transaction(), database.begin() as order:
            add(order, "a")
            monkeypatch.setattr(Target, "call", lose_the_answer)
    assert orders.keys() == ["a"]


def test_a_cause_wins_over_the_words() -> None:
    words = "committed alone: the local transaction was ended by its user, with COMMIT"
    for cause, message, error in [
        (types.ABORT_CAUSE_UNSPECIFIED, words, pactum.HeuristicOutcome),
        (types.ABORT_CAUSE_NONE, words, pactum.Aborted),
        (types.ABORT_CAUSE_LONE_COMMIT, "other words", pactum.HeuristicOutcome),
    ]:
        for field in "cause", "exact_kind":
            reason = types.AbortReason(kind=types.ABORT_KIND_LOCAL_FAILURE, message=message, **{field: cause})
            with pytest.raises(error):
                settle(types.Outcome(state=types.OUTCOME_STATE_ABORTED, reason=reason))


def test_an_outage_is_known_by_its_cause_or_else_by_its_words() -> None:
    for cause, message, expected in [
        (types.ABORT_CAUSE_OUTAGE, "stock is down", True),
        (types.ABORT_CAUSE_NONE, "outage: stock is down", False),
        (types.ABORT_CAUSE_UNSPECIFIED, "outage: stock is down", True),
        (types.ABORT_CAUSE_UNSPECIFIED, "no participant is attached", False),
    ]:
        reason = types.AbortReason(kind=types.ABORT_KIND_NOT_ATTACHED, message=message, cause=cause)
        assert is_outage(reason) is expected
