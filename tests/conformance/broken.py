"""Participants that break one rule each: `broken.py RULE URL PORT`. With `none` no rule is broken.

The class for a rule has its name: `early-prepare` is broken by `EarlyPrepare`. `pactum conformance --list` explains the
rules.
"""

from __future__ import annotations

import contextlib
import os
import random
import sys
import threading
import time
from typing import Any

import psycopg
from pactum.v1 import participants_pb2 as p
from pactum.v1 import types_pb2 as t
from participant import Branch, Participant, Stream, Unfinished, no, yes

INVENTED = t.Evidence(execution="3", anchor="1/00000001/0/0")


# ---- work --------------------------------------------------------------------------------------


class Enlist(Participant):
    """Enlists only in its first transaction."""

    enlisted_before = False

    def enlist(self, branch: Branch) -> None:
        if not self.enlisted_before:
            super().enlist(branch)
        self.enlisted_before = True


class EnlistAtOwner(Participant):
    """Sends everything to the coordinator whose address it was given."""

    def owner(self, incarnation: bytes) -> Stream:
        return next(iter(self.streams.values()))


class YesVote(Participant):
    def vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        branch.roll_back()
        return no(asked, "not today")


class EarlyPrepare(Participant):
    """Notes the branch when Enlist is answered."""

    def enlist(self, branch: Branch) -> None:
        del self.branches[branch.id.gid, branch.wire.id]
        super().enlist(branch)
        self.branches[branch.id.gid, branch.wire.id] = branch


class RefusedEnlist(Participant):
    def enlist(self, branch: Branch) -> None:
        with contextlib.suppress(RuntimeError):
            super().enlist(branch)


class NoVoteBeforePrepare(Participant):
    def failed(self, branch: Branch) -> None:
        super().failed(branch)
        self.owner(branch.id.incarnation).send(vote=no(branch, "the work failed"))


class FailedWork(Participant):
    def vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        return yes(asked, INVENTED) if branch.stopped else super().vote(branch, asked)


class PrepareDuringWork(FailedWork):
    pass


class UnknownBranch(Participant):
    def unknown(self, asked: p.Prepare) -> p.Vote:
        return yes(asked, INVENTED)


class UnknownOperation(Participant):
    def unknown(self, asked: p.Prepare) -> p.Vote:
        return yes(asked, INVENTED) if asked.HasField("operation") else super().unknown(asked)


class ApplicationName(Participant):
    def settings(self, branch: Branch, left: int) -> dict[str, str]:
        return {**super().settings(branch, left), "application_name": "shop"}


class TimeLimit(Participant):
    def settings(self, branch: Branch, left: int) -> dict[str, str]:
        settings = super().settings(branch, left)
        return {name: value for name, value in settings.items() if "timeout" not in name}


class BranchIds(Participant):
    """Draws the same numbers after each start."""

    numbers = random.Random(7)

    def draw(self) -> int:
        return self.numbers.getrandbits(64)


class SecondCall(Participant):
    """Answers with the branch of the first call."""

    def answer(self, header: str, path: str) -> tuple[int, str | None]:
        for (gid, _), branch in list(self.branches.items()):
            if gid.hex() in header:
                return 200, self.enlisted(branch)
        return super().answer(header, path)


class RefusedCall(Participant):
    """Ignores that the work could not begin."""

    def answer(self, header: str, path: str) -> tuple[int, str | None]:
        return 200, super().answer(header, path)[1]


class AbandonedWork(Participant):
    """Rolls it back, and does not mention it."""

    def enlisted(self, branch: Branch) -> str | None:
        return None if branch.stopped else super().enlisted(branch)


class FoundPrepared(Participant):
    """Takes what it has found prepared for a yes."""

    found: t.Evidence | None = None

    def inquire(self, id: t.TransactionId, number: int, evidence: t.Evidence) -> None:
        self.found = evidence
        super().inquire(id, number, evidence)

    def unknown(self, asked: p.Prepare) -> p.Vote:
        return super().unknown(asked) if self.found is None else yes(asked, self.found)


class NoStaysNo(Participant):
    """Replaces its vote when it finds the branch prepared."""

    def inquire(self, id: t.TransactionId, number: int, evidence: t.Evidence) -> None:
        if branch := self.branches.get((id.gid, number)):
            branch.vote = p.Vote(id=id, branch=branch.wire, commit=evidence)
        super().inquire(id, number, evidence)


class OtherCluster(Participant):
    def prefix(self) -> str:
        return super().prefix().removesuffix(":")


# ---- headers -----------------------------------------------------------------------------------


class EnlistedHeader(Participant):
    def enlisted(self, branch: Branch) -> str | None:
        return None


class EnlistedOnError(Participant):
    def enlisted(self, branch: Branch) -> str | None:
        return super().enlisted(branch) if branch.done else None


class MalformedContext(Participant):
    """Works without a transaction."""

    def answer(self, header: str, path: str) -> tuple[int, str | None]:
        if self.context(header) is None:
            return 200, None
        return super().answer(header, path)


# ---- what a yes means --------------------------------------------------------------------------


class Identity(Participant):
    def hello(self) -> p.Hello:
        hello = super().hello()
        hello.resources[0].identity = "shop"
        return hello


class YesIsPrepared(Participant):
    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        return INVENTED


class BranchName(Participant):
    def prepared_name(self, id: t.TransactionId, branch: int) -> str:
        return super().prepared_name(id, branch).upper()


class FailedTransaction(Participant):
    """Sends PREPARE in a failed transaction, which is no error."""

    def is_same(self, connection: psycopg.Connection[Any], name: str) -> bool:
        return True

    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        if connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR:
            connection.execute(f"PREPARE TRANSACTION '{name}'".encode())
            return INVENTED
        return super().prepare_transaction(connection, name)


class EndedTransaction(Participant):
    def is_same(self, connection: psycopg.Connection[Any], name: str) -> bool:
        return True


class FailedPrepare(Participant):
    """Takes "the name is in use" for a repetition."""

    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        try:
            return super().prepare_transaction(connection, name)
        except psycopg.errors.DuplicateObject:
            return INVENTED


class LostSession(EndedTransaction):
    """Connects again, as some drivers do, and prepares an empty transaction."""

    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        try:
            return super().prepare_transaction(connection, name)
        except psycopg.Error:
            with psycopg.connect(self.url) as again:
                return super().prepare_transaction(again, name)


class Execution(Participant):
    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        return t.Evidence(execution=name[-16:], anchor=super().prepare_transaction(connection, name).anchor)


class Anchor(Participant):
    """Asks for the position too early."""

    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        evidence = super().prepare_transaction(connection, name)
        return t.Evidence(execution=evidence.execution, anchor=evidence.anchor.rsplit("/", 2)[0] + "/0/1")


# ---- the decision ------------------------------------------------------------------------------


class Commit(Participant):
    def commit_prepared(self, branch: Branch, decided: t.Evidence) -> t.BranchOutcome:
        return t.BRANCH_OUTCOME_COMMITTED


class Abort(Participant):
    def roll_back_prepared(self, branch: Branch) -> t.BranchOutcome:
        return t.BRANCH_OUTCOME_ABORTED


class CommitAnywhere(Participant):
    """Ends only what is in its memory."""

    def commit_prepared(self, branch: Branch, decided: t.Evidence) -> t.BranchOutcome:
        return super().commit_prepared(branch, decided) if branch.evidence else t.BRANCH_OUTCOME_HEURISTIC_HAZARD


class AbortAnywhere(Participant):
    def roll_back_prepared(self, branch: Branch) -> t.BranchOutcome:
        return super().roll_back_prepared(branch) if branch.evidence else t.BRANCH_OUTCOME_ABORTED


class AbortUnknown(Participant):
    def roll_back_prepared(self, branch: Branch) -> t.BranchOutcome:
        if not branch.done:
            raise Unfinished("there is no such branch")
        return super().roll_back_prepared(branch)


class OtherExecution(Participant):
    """Commits what is prepared under the name."""

    def is_prepared(self, connection: psycopg.Connection[Any], name: str, decided: t.Evidence) -> bool:
        query = "SELECT FROM pg_prepared_xacts WHERE gid = %s"
        return connection.execute(query, [name]).fetchone() is not None


class Fate(Participant):
    """Takes one end of a transaction for another."""

    seen, told = "", ""

    def fate(self, connection: psycopg.Connection[Any], evidence: t.Evidence) -> str:
        fate = super().fate(connection, evidence)
        return self.told if fate == self.seen else fate


class CommittedBefore(Fate):
    seen, told = "committed", "unknown"


class AbortedByHand(Fate):
    seen, told = "aborted", "committed"


class CommittedByHand(Fate):
    seen, told = "committed", "aborted"


class InProgress(Fate):
    seen, told = "in progress", "committed"


class OtherServer(Fate):
    seen, told = "elsewhere", "committed"


class RestoredServer(Fate):
    seen, told = "lost", "committed"


class UnknownXid(Fate):
    seen, told = "unknown", "aborted"


# ---- repeated, late and crossing messages ------------------------------------------------------


class RepeatedPrepare(Participant):
    """Votes again each time."""

    def prepare(self, stream: Stream, asked: p.Prepare) -> None:
        super().prepare(stream, asked)
        self.branches[asked.id.gid, asked.branch.id].vote = None


class Repeated(Participant):
    """Finds nothing to end the second time, and says so."""

    def end(self, stream: Stream | None, decision: Any, end: Any) -> None:
        branch = self.branches.get((decision.id.gid, decision.branch.id))
        again = branch is not None and branch.outcome
        super().end(stream, decision, (lambda _: t.BRANCH_OUTCOME_HEURISTIC_HAZARD) if again else end)


class RepeatedCommit(Repeated):
    pass


class RepeatedAbort(Repeated):
    pass


class PrepareAfterAbort(Participant):
    def prepare(self, stream: Stream, asked: p.Prepare) -> None:
        stream.send(vote=yes(asked, INVENTED))


class AbortDuringWork(Participant):
    """Waits for the end of the work."""

    def abort(self, stream: Stream | None, decision: p.Abort) -> None:
        branch = self.branches[decision.id.gid, decision.branch.id]
        while not branch.done:
            time.sleep(0.01)
        super().abort(stream, decision)


class CommitFromBoth(Participant):
    """Answers the coordinator of the transaction only."""

    def commit(self, stream: Stream | None, decision: p.Commit) -> None:
        super().commit(stream if stream and stream.incarnation == decision.id.incarnation else None, decision)


class BranchesAtOnce(Participant):
    """Handles one message after the other."""

    def receive(self, stream: Stream, message: p.CoordinatorMessage) -> None:
        if message.WhichOneof("message") == "prepare":
            branch = self.branches.get((message.prepare.id.gid, message.prepare.branch.id))
            while branch is not None and not branch.done:
                time.sleep(0.01)
        super().receive(stream, message)


class LateAnswer(Participant):
    """Believes what it was told last."""

    told: t.BranchOutcome | None = None

    def receive(self, stream: Stream, message: p.CoordinatorMessage) -> None:
        if message.WhichOneof("message") == "inquiry_answer":
            self.told = t.BRANCH_OUTCOME_HEURISTIC_COMMITTED
        super().receive(stream, message)

    def commit_prepared(self, branch: Branch, decided: t.Evidence) -> t.BranchOutcome:
        return self.told or super().commit_prepared(branch, decided)


class UnknownMessage(Participant):
    def receive(self, stream: Stream, message: p.CoordinatorMessage) -> None:
        if message.WhichOneof("message") is None:
            os._exit(1)
        super().receive(stream, message)


# ---- recovery ----------------------------------------------------------------------------------


class KilledDuringWork(UnknownBranch):
    pass


class KilledAfterVote(Participant):
    def recover(self) -> None:
        pass


class KilledAfterCommit(CommittedBefore):
    pass


class Wait(Participant):
    """Takes "wait" for a no."""

    def inquiry_answer(self, stream: Stream, answer: p.InquiryAnswer) -> None:
        self.abort(None, p.Abort(id=answer.id, branch=t.Branch(id=answer.branch, resource=self.name)))


class Quarantine(Wait):
    pass


class LostAfterVote(KilledAfterVote):
    pass


class LostDuringCommit(Repeated):
    pass


class NoTimeLimit(Participant):
    """Rolls back what has no decision at the deadline."""

    def vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        vote = super().vote(branch, asked)
        threading.Timer(3, self.abort, [None, p.Abort(id=asked.id, branch=asked.branch)]).start()
        return vote


class GoneBranch(Participant):
    """Asks only about what is prepared."""

    def inquire(self, id: t.TransactionId, number: int, evidence: t.Evidence) -> None:
        with self.database() as connection:
            if self.is_prepared(connection, self.prepared_name(id, number), evidence):
                super().inquire(id, number, evidence)


# ---- connect -----------------------------------------------------------------------------------


class Hello(Participant):
    def hello(self) -> p.Hello:
        hello = super().hello()
        hello.version = "a participant that was written to break the rule about the first message"
        return hello


class ValidMessages(Participant):
    """Names the branch without its instance."""

    def vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        vote = super().vote(branch, asked)
        vote.branch.instance = b""
        return vote


class Instance(Participant):
    def hello(self) -> p.Hello:
        hello = super().hello()
        hello.instance = self.instance = bytes(range(16))
        return hello


class FollowCoordinators(Participant):
    def welcome(self, stream: Stream, message: Any) -> None:
        del message.coordinators[:]
        super().welcome(stream, message)


class AttachAgain(Participant):
    attached: frozenset[Stream] = frozenset()

    def attaches_again(self, stream: Stream) -> bool:
        is_first = stream not in self.attached
        self.attached |= {stream}
        return is_first


class Pings(Participant):
    pings: list[tuple[str, int]] = []


def main(coordinator: str, rule: str, url: str, port: str) -> None:
    name = rule.title().replace("-", "")
    participant = Participant if rule == "none" else globals()[name]
    participant(url, coordinator.removeprefix("http://")).serve(int(port))


if __name__ == "__main__":
    main(os.environ["PACTUM_COORDINATOR"], *sys.argv[1:])
