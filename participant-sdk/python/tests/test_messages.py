"""What a participant answers to messages that come twice, late, or for work that it does not remember."""

import contextlib
import queue
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, cast

import pytest
from conftest import Shop
from support import PATIENCE, Coordinator, Database, call, eventually, write

import pactum
from pactum._stream import Stream
from pactum.v1 import participants_pb2 as p
from pactum.v1 import types_pb2 as types

COMMITTED, ABORTED = types.BRANCH_OUTCOME_COMMITTED, types.BRANCH_OUTCOME_ABORTED


class Script:
    """Plays a coordinator for one branch. The real one waits for its application meanwhile."""

    def __init__(self, shop: Shop, context: pactum.Context) -> None:
        self._participant, self._id = shop.participant, context._id
        (self.branch,) = context._branch_set()[0]
        self._answers: queue.SimpleQueue[Any] = queue.SimpleQueue()

    def send(self, **message: Any) -> None:
        """The participant answers."""
        (answer,) = message.values()
        self._answers.put(answer)

    hold = send

    def flush(self) -> None:
        """Nothing is held back."""

    def _ask(self, kind: str, body: Any) -> Any:
        self._participant.receive(cast(Stream, self), p.CoordinatorMessage(**{kind: body}))
        answer = self._answers.get(timeout=PATIENCE)
        # A repetition is dropped while the first message is being handled, which ends just after the answer.
        eventually(lambda: not self._participant._handling)
        return answer

    def prepare(self) -> p.Vote:
        vote = self._ask("prepare", p.Prepare(id=self._id, branch=self.branch))
        assert isinstance(vote, p.Vote)
        return vote

    def commit_in_one_phase(self) -> Any:
        return self._ask("prepare", p.Prepare(id=self._id, branch=self.branch, one_phase=True)).WhichOneof("register")

    def settle(self) -> Any:
        return self._ask("settle", p.Settle(id=self._id, branch=self.branch)).WhichOneof("register")

    def commit(self, evidence: types.Evidence) -> Any:
        return self._ask("commit", p.Commit(id=self._id, branch=self.branch, evidence=evidence))

    def abort(self) -> Any:
        return self._ask("abort", p.Abort(id=self._id, branch=self.branch))

    def examine(self) -> Any:
        return self._ask("examine", p.Examine(resource="orders", limit=10))

    def forget(self) -> None:
        """As after a restart."""
        for branch in self._participant._branches.values():
            if branch.work is not None:
                branch.work.stop("the service stopped")
        self._participant._branches.clear()


@pytest.fixture
def coordinator(own_coordinator: Coordinator) -> Coordinator:
    """A script commits branches that the real coordinator aborts. That heuristic outcome must not reach other tests."""
    return own_coordinator


@pytest.fixture
def script(shop: Shop, orders: Database) -> Iterator[Script]:
    with contextlib.suppress(InterruptedError), pactum.transaction(timeout=600) as tx:
        write(shop.orders, "a")
        yield Script(shop, tx)
        raise InterruptedError


def test_operators_see_the_locks_of_a_branch(script: Script, orders: Database) -> None:
    script.prepare()
    other = f"pactum:other:{'1' * 32}:{'2' * 32}:{'3' * 16}"
    orders.run(f"begin; prepare transaction '{other}'")
    with ThreadPoolExecutor() as threads:
        threads.submit(orders.run, "set application_name = 'report'; update accounts set balance = 7")
        try:
            eventually(lambda: bool(script.examine().findings[0].blocked))
            examined = script.examine()
            assert examined.findings[0].note == "tables: accounts, ledger"
        finally:
            script.abort()
            orders.run(f"rollback prepared '{other}'")
    (finding,) = examined.findings
    assert finding.locks >= 3 and [session.application for session in finding.blocked] == ["report"]
    assert [(found.cluster, found.count) for found in examined.others] == [("other", 1)]


def test_repeated_messages_get_the_same_answer(script: Script, orders: Database) -> None:
    vote = script.prepare()
    assert vote.HasField("commit") and script.prepare() == vote
    assert len(orders.prepared()) == 1
    for _ in range(3):
        assert script.commit(vote.commit).outcome == COMMITTED
    assert orders.keys() == ["a"]


def test_a_commit_is_answered_after_a_restart(script: Script, orders: Database) -> None:
    vote = script.prepare()
    for _ in range(2):
        script.forget()
        assert script.commit(vote.commit).outcome == COMMITTED
    assert orders.keys() == ["a"] and orders.prepared() == []


def test_prepare_after_abort_is_a_no(script: Script, orders: Database) -> None:
    assert script.abort().outcome == ABORTED
    assert script.prepare().HasField("abort")
    assert script.abort().outcome == ABORTED
    assert orders.keys() == orders.prepared() == []


def test_abort_after_the_vote(script: Script, orders: Database) -> None:
    assert script.prepare().HasField("commit")
    assert script.abort().outcome == ABORTED
    assert script.prepare().HasField("abort")
    assert orders.keys() == orders.prepared() == []


def test_prepare_for_lost_work_is_a_no(script: Script) -> None:
    script.forget()
    assert "no open work" in script.prepare().abort.message


def test_the_reason_of_a_no_fits_into_its_message(shop: Shop) -> None:
    """The coordinator takes 512 bytes. It would refuse a longer vote, and wait for one that cannot be sent at all."""
    for problem in ("é" * 600, "\udcff"):
        with pytest.raises(pactum.Aborted, match=f"ValueError: [{problem[0]}?]"), pactum.transaction() as tx:
            with call(tx) as called, pytest.raises(ValueError), shop.orders.begin(called):
                raise ValueError(problem)


def test_branches_of_other_processes_are_not_remembered(script: Script, shop: Shop, orders: Database) -> None:
    script.prepare()
    script.forget()
    eventually(lambda: bool(shop.participant._asked["orders"]))
    (name,) = orders.prepared()
    orders.run(f"rollback prepared '{name}'")
    eventually(lambda: not shop.participant._asked["orders"])
    assert shop.participant._branches == {}


def test_an_enlistment_does_not_wait_for_a_lost_stream(script: Script, shop: Shop) -> None:
    stream = Stream(shop.participant, shop.pactum._targets[0], learned=False)
    with pytest.raises(pactum.Aborted, match="was lost"):
        stream.enlist(script._id, script.branch, 1)


def test_a_branch_for_an_operator_is_reported_once(
    script: Script, shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    evidence = script.prepare().commit
    shop.participant._asked["orders"][script._id.gid, script.branch.id] = evidence
    answer = p.InquiryAnswer(id=script._id, branch=script.branch.id, quarantine=True)
    for _ in range(3):
        shop.participant.receive(cast(Stream, script), p.CoordinatorMessage(inquiry_answer=answer))
    assert len([record for record in caplog.records if "an operator must end it" in record.message]) == 1
    # Otherwise the participant would wait for this branch when it closes.
    script.abort()


def test_a_branch_that_was_ended_by_hand_is_reported(script: Script, orders: Database, stock: Database) -> None:
    vote = script.prepare()
    (name,) = orders.prepared()
    orders.run(f"rollback prepared '{name}'")
    for _ in range(2):
        assert script.commit(vote.commit).outcome == types.BRANCH_OUTCOME_HEURISTIC_ABORTED
        script.forget()


def test_a_commit_by_hand_is_reported(script: Script, orders: Database) -> None:
    script.prepare()
    (name,) = orders.prepared()
    orders.run(f"commit prepared '{name}'")
    assert script.abort().outcome == types.BRANCH_OUTCOME_HEURISTIC_COMMITTED


def test_not_found_is_no_success(script: Script, orders: Database, stock: Database) -> None:
    """In another database of the server nothing is found, and the transaction is in progress."""
    vote = script.prepare()
    script.branch.resource = "stock"
    script.forget()
    failed = script.commit(vote.commit)
    assert isinstance(failed, p.Failed) and "has not ended" in failed.message
    # On another server, the number belongs to another transaction.
    _, rest = vote.commit.anchor.split("/", 1)
    failed = script.commit(types.Evidence(execution=vote.commit.execution, anchor=f"1/{rest}"))
    assert isinstance(failed, p.Failed) and "another server" in failed.message
    assert len(orders.prepared()) == 1
