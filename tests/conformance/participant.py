"""A participant with PostgreSQL, for services that speak HTTP. It uses nothing of the Python SDK but the generated code,
and follows docs/reference/protocol.md, which lists the rules that it leaves out. `broken.py` starts it.

`POST /buy` does work in the transaction of the header `pactum-context`. In `POST /fail` a statement fails, and the
service does not notice. `POST /end` commits in the middle. `POST /abandon` does not hand its work over.
"""

from __future__ import annotations

import contextlib
import queue
import random
import re
import secrets
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import grpc
import psycopg
from pactum.v1 import participants_pb2 as p
from pactum.v1 import types_pb2 as t

CONTEXT = re.compile(r"([0-9a-f]{32})-([0-9a-f]{32})-(0|[1-9][0-9]{0,6})", re.ASCII)
#: The server, its timeline, and a position in its write-ahead log.
PLACE = "SELECT system_identifier, substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), {} FROM pg_control_system()"


class Unfinished(Exception):
    """A branch has not ended."""


class Branch:
    """What this process knows of a branch."""

    def __init__(self, id: t.TransactionId, wire: t.Branch) -> None:
        self.id, self.wire = id, wire
        self.lock = threading.Lock()
        self.connection: psycopg.Connection[Any] | None = None
        #: Whether the service has done its work.
        self.done = False
        #: Whether the work must not be prepared any more.
        self.stopped = False
        self.vote: p.Vote | None = None
        self.evidence: t.Evidence | None = None
        self.outcome = t.BRANCH_OUTCOME_UNSPECIFIED
        self.changed = time.monotonic()

    def stop(self) -> None:
        """Cancels the statement of the service."""
        self.stopped = True
        if self.connection is not None and not self.done:
            self.connection.cancel_safe()

    def roll_back(self) -> None:
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.close()


class Stream:
    """Keeps a stream open to one coordinator."""

    def __init__(self, participant: Participant, address: str) -> None:
        self.participant, self.address = participant, address
        self.incarnation = b""
        self.requests: queue.SimpleQueue[p.AttachRequest | None] = queue.SimpleQueue()
        threading.Thread(target=self.run, daemon=True).start()

    def send(self, **message: Any) -> None:
        self.requests.put(p.AttachRequest(messages=[p.ParticipantMessage(**message)]))

    def run(self) -> None:
        while self.participant.attaches_again(self):
            self.requests = requests = queue.SimpleQueue()
            self.send(hello=self.participant.hello())
            with contextlib.suppress(grpc.RpcError):
                self.serve(iter(requests.get, None))
            requests.put(None)
            self.incarnation = b""
            time.sleep(0.2)


    def serve(self, requests: Iterator[p.AttachRequest]) -> None:
        with grpc.insecure_channel(self.address, self.participant.pings) as channel:
            types = p.AttachRequest.SerializeToString, p.AttachResponse.FromString
            attach = channel.stream_stream("/pactum.v1.ParticipantsService/Attach", *types)
            for batch in attach(requests):
                for message in batch.messages:
                    self.participant.receive(self, message)


class Participant:
    """The participant of this process, with one database."""

    name = "shop"
    pings = [("grpc.keepalive_time_ms", 10_000), ("grpc.keepalive_timeout_ms", 5_000)]

    def __init__(self, url: str, coordinator: str) -> None:
        self.url = url
        self.instance = secrets.token_bytes(16)
        self.cluster = ""
        self.branches: dict[tuple[bytes, int], Branch] = {}
        self.answers: dict[int, queue.SimpleQueue[p.EnlistAnswer]] = {}
        self.streams: dict[str, Stream] = {}
        self.streams[coordinator] = Stream(self, coordinator)
        threading.Thread(target=self.recover, daemon=True).start()

    # ---- connect -------------------------------------------------------------------------------

    def hello(self) -> p.Hello:
        with self.database() as connection:
            row = one(connection, "SELECT system_identifier, current_database() FROM pg_control_system()")
        identity = f"postgresql:{row[0]}/{row[1]}"
        return p.Hello(instance=self.instance, resources=[p.Registration(resource=self.name, identity=identity)])

    def attaches_again(self, stream: Stream) -> bool:
        return True

    def welcome(self, stream: Stream, message: Any) -> None:
        self.cluster, stream.incarnation = message.cluster, message.incarnation
        for coordinator in message.coordinators:
            if coordinator.address not in self.streams:
                self.streams[coordinator.address] = Stream(self, coordinator.address)

    def receive(self, stream: Stream, message: p.CoordinatorMessage) -> None:
        kind = message.WhichOneof("message")
        if kind == "welcome":
            self.welcome(stream, message.welcome)
        elif kind == "enlist_answer":
            self.answers.pop(message.enlist_answer.call_id).put(message.enlist_answer)
        elif kind in ("prepare", "commit", "abort", "inquiry_answer"):
            # The lock of the branch lets one message at a time act.
            threading.Thread(target=getattr(self, kind), args=[stream, getattr(message, kind)], daemon=True).start()

    # ---- work ----------------------------------------------------------------------------------

    def owner(self, incarnation: bytes) -> Stream:
        """The stream to this coordinator. It may not be open yet."""
        until = time.monotonic() + 10
        while time.monotonic() < until:
            for stream in list(self.streams.values()):
                if stream.incarnation == incarnation:
                    return stream
            time.sleep(0.01)
        raise RuntimeError("the transaction's coordinator is not attached")

    def begin(self, id: t.TransactionId) -> Branch:
        """Enlists a branch. It is known before, because Prepare may come first."""
        branch = Branch(id, t.Branch(id=self.draw(), resource=self.name, instance=self.instance))
        self.branches[id.gid, branch.wire.id] = branch
        self.enlist(branch)
        return branch

    def draw(self) -> int:
        return secrets.randbits(64)

    def enlist(self, branch: Branch) -> None:
        call, answer = random.getrandbits(63), queue.SimpleQueue[p.EnlistAnswer]()
        self.answers[call] = answer
        self.owner(branch.id.incarnation).send(enlist=p.Enlist(call_id=call, id=branch.id, branch=branch.wire))
        if answer.get(timeout=10).HasField("error"):
            raise RuntimeError("the work cannot join the transaction")

    def settings(self, branch: Branch, left: int) -> dict[str, str]:
        return {
            "pactum.branch": self.prepared_name(branch.id, branch.wire.id),
            "application_name": f"pactum {branch.id.gid.hex()} {branch.wire.id:016x}",
            "lock_timeout": str(left * 9 // 10),
            "statement_timeout": str(left),
            "idle_in_transaction_session_timeout": str(left),
        }

    def work(self, branch: Branch, left: int, path: str) -> None:
        """What the service does. Raises if it fails."""
        branch.connection = connection = psycopg.connect(self.url)
        try:
            for name, value in self.settings(branch, left).items():
                connection.execute("SELECT set_config(%s, %s, true)", [name, value])
            connection.execute("INSERT INTO orders VALUES ('lamp')")
            if path == "/end":
                connection.commit()
                connection.execute("INSERT INTO orders VALUES ('lamp')")
            if path == "/fail":
                with contextlib.suppress(psycopg.Error):
                    connection.execute("SELECT 1 / 0")
        except BaseException:
            self.failed(branch)
            raise
        if path == "/abandon":
            return self.abandoned(branch)
        with branch.lock:
            branch.done = not branch.stopped
        if not branch.done:
            branch.roll_back()
            raise RuntimeError("the transaction has ended")

    def failed(self, branch: Branch) -> None:
        branch.stopped = True
        branch.roll_back()

    def abandoned(self, branch: Branch) -> None:
        self.failed(branch)

    # ---- the vote ------------------------------------------------------------------------------

    def prepare(self, stream: Stream, asked: p.Prepare) -> None:
        branch = self.branches.get((asked.id.gid, asked.branch.id))
        if branch is None:
            return stream.send(vote=self.unknown(asked))
        if not branch.done:
            branch.stop()
        with branch.lock:
            if branch.vote is None:
                branch.vote = self.vote(branch, asked)
            vote = branch.vote
        stream.send(vote=vote)

    def unknown(self, asked: p.Prepare) -> p.Vote:
        return no(asked, "there is no such work here")

    def vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        if not branch.done or branch.connection is None:
            return no(asked, "the work was not done")
        try:
            name = self.prepared_name(branch.id, branch.wire.id)
            if not self.is_same(branch.connection, name):
                return no(asked, "the service has ended the transaction itself")
            branch.evidence = self.prepare_transaction(branch.connection, name)
        except psycopg.Error as error:
            return no(asked, str(error))
        finally:
            branch.roll_back()
        branch.changed = time.monotonic()
        return yes(asked, branch.evidence)

    def is_same(self, connection: psycopg.Connection[Any], name: str) -> bool:
        """Whether the local transaction is the one that was begun. In a failed one this is an error."""
        return one(connection, "SELECT current_setting('pactum.branch', true)")[0] == name

    def prepared_name(self, id: t.TransactionId, branch: int) -> str:
        return f"pactum:{self.cluster}:{id.incarnation.hex()}:{id.gid.hex()}:{branch:016x}"

    def prepare_transaction(self, connection: psycopg.Connection[Any], name: str) -> t.Evidence:
        connection.execute("SET LOCAL statement_timeout = 0")
        xid = one(connection, "SELECT pg_current_xact_id()::text")[0]
        connection.execute(f"PREPARE TRANSACTION '{name}'".encode())
        return t.Evidence(execution=xid, anchor=place(connection, "pg_current_wal_flush_lsn()"))

    # ---- the decision --------------------------------------------------------------------------

    def commit(self, stream: Stream | None, decision: p.Commit) -> None:
        self.end(stream, decision, lambda branch: self.commit_prepared(branch, decision.evidence))

    def abort(self, stream: Stream | None, decision: p.Abort) -> None:
        branch = self.branches.get((decision.id.gid, decision.branch.id))
        if branch is not None:
            branch.stop()
        self.end(stream, decision, self.roll_back_prepared)

    def end(self, stream: Stream | None, decision: Any, end: Any) -> None:
        key = decision.id.gid, decision.branch.id
        branch = self.branches.setdefault(key, Branch(decision.id, decision.branch))
        with branch.lock:
            try:
                branch.outcome = end(branch)
            except (psycopg.Error, Unfinished) as error:
                answer = {"failed": p.Failed(id=decision.id, branch=decision.branch, message=str(error)[:500])}
            else:
                answer = {"finished": p.Finished(id=decision.id, branch=decision.branch, outcome=branch.outcome)}
        if stream is not None:
            stream.send(**answer)

    def commit_prepared(self, branch: Branch, decided: t.Evidence) -> t.BranchOutcome:
        name = self.prepared_name(branch.id, branch.wire.id)
        with self.database() as connection:
            if self.is_prepared(connection, name, decided):
                connection.execute(f"COMMIT PREPARED '{name}'".encode())
                return t.BRANCH_OUTCOME_COMMITTED
            fate = self.fate(connection, decided)
        if fate in ("in progress", "elsewhere"):
            raise Unfinished(f"it is not prepared here, and {fate}")
        outcomes = {"committed": t.BRANCH_OUTCOME_COMMITTED, "aborted": t.BRANCH_OUTCOME_HEURISTIC_ABORTED}
        return outcomes.get(fate, t.BRANCH_OUTCOME_HEURISTIC_HAZARD)

    def is_prepared(self, connection: psycopg.Connection[Any], name: str, decided: t.Evidence) -> bool:
        query = "SELECT transaction::text::bigint FROM pg_prepared_xacts WHERE gid = %s AND database = current_database()"
        row = connection.execute(query, [name]).fetchone()
        return row is not None and row[0] == int(decided.execution) % 2**32

    def roll_back_prepared(self, branch: Branch) -> t.BranchOutcome:
        if branch.done:
            branch.roll_back()
        with self.database() as connection:
            try:
                connection.execute(f"ROLLBACK PREPARED '{self.prepared_name(branch.id, branch.wire.id)}'".encode())
            except psycopg.errors.UndefinedObject:
                if branch.evidence is not None and self.fate(connection, branch.evidence) == "committed":
                    return t.BRANCH_OUTCOME_HEURISTIC_COMMITTED
        branch.vote = no(branch, "the branch was aborted")
        return t.BRANCH_OUTCOME_ABORTED

    def fate(self, connection: psycopg.Connection[Any], evidence: t.Evidence) -> str:
        """How a transaction that is not prepared has ended."""
        try:
            status = one(connection, f"SELECT pg_xact_status('{int(evidence.execution)}'::xid8)")[0]
        except psycopg.errors.InvalidParameterValue:
            status = None
        then, now = (anchor.split("/") for anchor in (evidence.anchor, place(connection, "pg_current_wal_insert_lsn()")))
        if then[0] != now[0] or then[1] > now[1]:
            return "elsewhere"
        if then[1] < now[1] or [int(half, 16) for half in then[2:]] > [int(half, 16) for half in now[2:]]:
            return "lost"
        return status or "unknown"

    # ---- recovery ------------------------------------------------------------------------------

    def recover(self) -> None:
        while True:
            time.sleep(1)
            with contextlib.suppress(psycopg.Error), self.database() as connection:
                while True:
                    for id, number, evidence in self.undecided(connection):
                        self.inquire(id, number, evidence)
                    time.sleep(1)

    def undecided(self, connection: psycopg.Connection[Any]) -> Iterator[tuple[t.TransactionId, int, t.Evidence]]:
        """What is prepared without a recent yes; and what is not prepared any more, although there was no decision."""
        known = dict(self.branches)
        for (_, number), branch in known.items():
            if branch.evidence is not None and not branch.outcome and time.monotonic() - branch.changed > 2:
                yield branch.id, number, branch.evidence
        query = "SELECT gid, transaction::text FROM pg_prepared_xacts WHERE starts_with(gid, %s)"
        rows = connection.execute(query, [self.prefix()]).fetchall()
        anchor = place(connection, "pg_current_wal_flush_lsn()")
        for name, xid in rows:
            incarnation, gid, number = name.split(":")[2:]
            held = known.get((bytes.fromhex(gid), int(number, 16)))
            if held is None or (held.vote is not None and held.evidence is None):
                id = t.TransactionId(incarnation=bytes.fromhex(incarnation), gid=bytes.fromhex(gid))
                yield id, int(number, 16), t.Evidence(execution=xid, anchor=anchor)

    def prefix(self) -> str:
        return f"pactum:{self.cluster or '?'}:"

    def inquire(self, id: t.TransactionId, number: int, evidence: t.Evidence) -> None:
        attached = [stream for stream in self.streams.values() if stream.incarnation]
        if attached:
            branch = t.Branch(id=number, resource=self.name)
            random.choice(attached).send(inquiry=p.Inquiry(id=id, branch=branch, evidence=evidence))

    def inquiry_answer(self, stream: Stream, answer: p.InquiryAnswer) -> None:
        branch = t.Branch(id=answer.branch, resource=self.name)
        known = self.branches.get((answer.id.gid, answer.branch))
        if known is not None and known.outcome:
            return
        if answer.HasField("commit"):
            self.commit(None, p.Commit(id=answer.id, branch=branch, evidence=answer.commit))
        elif answer.HasField("abort"):
            self.abort(None, p.Abort(id=answer.id, branch=branch))

    def database(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, autocommit=True)

    # ---- the service ---------------------------------------------------------------------------

    def context(self, header: str) -> tuple[t.TransactionId, int] | None:
        """Reads the header. Returns nothing if it is malformed."""
        match = CONTEXT.fullmatch(header)
        if match is None or int(match[3]) > 3_600_000:
            return None
        return t.TransactionId(incarnation=bytes.fromhex(match[1]), gid=bytes.fromhex(match[2])), int(match[3])

    def enlisted(self, branch: Branch) -> str | None:
        """The header for the response, also for one with an error."""
        return f"{branch.wire.id:016x}:{self.name}:{self.instance.hex()}:0"

    def answer(self, header: str, path: str) -> tuple[int, str | None]:
        """Does the work of a request. Returns the status, and the header for the response."""
        context = self.context(header)
        if context is None:
            return 400, None
        try:
            branch = self.begin(context[0])
        except RuntimeError:
            return 503, None
        try:
            self.work(branch, context[1], path)
        except (psycopg.Error, RuntimeError):
            return 500, self.enlisted(branch)
        return 200, self.enlisted(branch)

    def serve(self, port: int) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_POST(handler) -> None:  # noqa: N805
                status, enlisted = self.answer(handler.headers["pactum-context"], handler.path)
                handler.send_response(status)
                if enlisted is not None:
                    handler.send_header("pactum-enlisted", enlisted)
                handler.end_headers()

        ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


def one(connection: psycopg.Connection[Any], query: str) -> tuple[Any, ...]:
    row = connection.execute(query.encode()).fetchone()
    assert row is not None
    return row


def place(connection: psycopg.Connection[Any], position: str) -> str:
    return "/".join(map(str, one(connection, PLACE.format(position))))


def yes(asked: p.Prepare, evidence: t.Evidence) -> p.Vote:
    return p.Vote(id=asked.id, branch=asked.branch, commit=evidence)


def no(asked: Any, why: str) -> p.Vote:
    branch = asked.wire if isinstance(asked, Branch) else asked.branch
    reason = t.AbortReason(kind=t.ABORT_KIND_LOCAL_FAILURE, message=why[:500])
    return p.Vote(id=asked.id, branch=branch, abort=reason)
