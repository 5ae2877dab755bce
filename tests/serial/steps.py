"""Turns a *program* (a random transaction, as a list of SQL *actions*) into *steps*: JSON instructions for services.

Random choices decide which service runs each action, and when that service opens and releases each *branch*, which is
the transaction's connection to one database. The key `do` has the kind of a step:

    begin, end   open and release the branch in `database`; `options` may have READ ONLY and an isolation level;
                 in Rust, `access` is what gets the statements: the `branch`, a `nested` transaction, a `raw` connection
    read         runs `sql` on an open branch, and appends the result to the list of values that the program has read
    execute      runs `sql` on an open branch; `{0}` in the SQL stands for the first value that the program has read
    at_commit    passes `sql` to the SDK's method `at_commit`, which runs the statement later
    store        adds `sql` to a store, which runs it outside of the transaction when the store commits
    call         sends `steps` to the service at `url`; with `by_hand`, the caller sets Pactum's headers itself
    task         runs `steps` in a new task or thread, and waits for it; with `inherits`, the transaction is also the
                 task's current transaction, and otherwise the task gets it only as an argument
    fail         returns an error, so that the transaction aborts
"""

from collections import deque
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from .programs import DATABASES, Action, Program
from .sites import Service, Site

Step = dict[str, Any]

READ_ONLY = "READ ONLY"
LEVELS = ("REPEATABLE READ", "SERIALIZABLE")

#: The drivers in whose nested transactions the SDK sees the statements. Those of other drivers are raw connections.
SEEN_WHEN_NESTED = ("sea-orm", "diesel")


class Writer:
    """Generates the steps of one program.

    With `is_daring`, the steps may use the SDK in ways that it refuses.
    """

    def __init__(self, dice: Random, site: Site, program: Program, is_daring: bool) -> None:
        self.dice, self.site, self.program, self.is_daring = dice, site, program, is_daring
        self.left = deque(program.actions)
        self.front = dice.choice(site.services)
        self.level = dice.choice(LEVELS) if is_daring else LEVELS[0]
        self.begun: set[str] = set()
        self.has_declared = False
        self.reported: str | None = None

        # Assign each database to one service. Two services would open two branches there, which could block each other.
        stays_at_home = site.is_embedded or dice.random() < 0.5
        self.owners = {
            name: self.front
            if stays_at_home and name in self.front.drivers
            else dice.choice([service for service in site.services if name in service.drivers])
            for name in DATABASES
        }

    def write(self) -> list[Step]:
        steps = [*self._report(), *Handler(self, self.front, ()).write()]
        return [*steps, {"do": "fail"}] if self.program.gives_up else steps

    def own(self, service: Service) -> list[str]:
        """Returns the databases that are assigned to this service, and in which it may open a branch at any time.

        That excludes the database `program.isolated`, which must not be used before the program's last lock.
        """
        return [name for name in DATABASES if self.owners[name] == service and name != self.program.isolated]

    def _report(self) -> Iterator[Step]:
        """Sometimes yields steps that start the program with a report: a read-only query above READ COMMITTED.

        Later steps may still write to the database that the report has read.
        """
        own = self.own(self.front)
        if not (self.is_daring and self.front.is_rust and own and self.dice.random() < 0.4):
            return

        name = self.reported = self.dice.choice(own)
        by_sql = self.dice.random() < 0.4
        options = [READ_ONLY] if by_sql else [READ_ONLY, self.level]
        yield {"do": "begin", "database": name, "options": options, "access": "branch"}
        # Skip SET TRANSACTION in MariaDB. It cannot change the isolation level inside a transaction, and its default is
        # REPEATABLE READ already.
        if by_sql and name not in self.site.mariadb:
            yield _set_level(name, self.level)
        yield {"do": "execute", "database": name, "sql": "SELECT count(*) FROM counters"}
        yield {"do": "end", "database": name}


class Handler:
    """Generates the steps that one service runs while it handles one request."""

    def __init__(self, writer: Writer, service: Service, callers: Sequence[Service]) -> None:
        self.writer, self.dice, self.service, self.callers = writer, writer.dice, service, callers
        #: The databases in which this request has an open branch, oldest first. The value is True for a read-only
        #: branch.
        self.held: dict[str, bool] = {}
        #: Those of them whose raw connection is in use.
        self.raw: set[str] = set()
        #: The probability that a branch stays open after a statement. With 0, each statement opens its branch again.
        self.keeps = self.dice.choice((0, 0.5, 1, 1))
        self.declares = self.dice.choice((0, 0, 0.7))
        if service.is_rust and not writer.program.items("read") and self.dice.random() < 0.7:
            self.keeps, self.declares = 0, 1

    def write(self) -> Iterator[Step]:
        writer = self.writer
        # A store must commit first even if the program has used it before any database.
        if self.service.is_rust and self.dice.random() < 0.5:
            stores = [name for name in writer.own(self.service) if name not in writer.site.mariadb]
            yield from ({"do": "store", "database": name, "sql": "SELECT 1"} for name in stores)
        if self.keeps and self.dice.random() < 0.4:
            own = writer.own(self.service)
            for name in self.dice.sample(own, len(own)):
                yield from self._begin(name, read_only=False)

        # Generate steps until the next action belongs to a service further up the call chain, to which this service
        # must then return. A called service sometimes returns earlier, at random.
        while writer.left and (owner := writer.owners[writer.left[0].database]) not in self.callers:
            yield from self._act(writer.left.popleft()) if owner == self.service else [self._call(owner)]
            if self.callers and self.dice.random() < 0.4:
                break

        # In Rust, a nested transaction would roll back otherwise.
        for name in list(self.held) if self.service.is_rust else ():
            yield from self._end(name)

    def _call(self, service: Service) -> Step:
        by_hand = self.dice.random() < 0.5 and (self.writer.is_daring or not self.writer.has_declared)
        url = f"http://127.0.0.1:{service.port}/{self.dice.choice(('layer', 'by_hand'))}"
        steps = list(Handler(self.writer, service, [*self.callers, self.service]).write())
        return {"do": "call", "url": url, "by_hand": by_hand, "steps": steps}

    def _act(self, action: Action) -> Iterator[Step]:
        name, only_reads = action.database, action.kind in ("read", "glance")

        may_store = action.kind == "write" and self.service.is_rust and name not in self.writer.site.mariadb
        if may_store and self.dice.random() < 0.2 and not action.counts_rows():
            yield {"do": "store", "database": name, "sql": action.sql}
            return

        # Make `at_commit` more likely for a service's last statement.
        is_last = all(self.writer.owners[later.database] != self.service for later in self.writer.left)
        if self._may_declare(action) and self.dice.random() < max(0.6 * is_last, self.declares):
            self.writer.has_declared = True
            for held in list(self.held) if self.dice.random() < 0.5 else [name]:
                yield from self._end(held)
            yield {"do": "at_commit", "database": name, "sql": action.sql}
            return

        if self.held.get(name) and not only_reads:
            yield from self._end(name)
        steps = [{"do": "read" if action.kind == "read" else "execute", "database": name, "sql": action.sql}]
        if name not in self.held:
            # Do not open a read-only branch in the database that the program's initial report (see `_report`) has read.
            # That branch would reuse the report's snapshot, which was taken before the program's locks. In MariaDB,
            # the SDK refuses a writer after any reader, because the default level keeps a snapshot.
            keeps_snapshot = [self.writer.reported, *(() if self.writer.is_daring else self.writer.site.mariadb)]
            may_be_reader = only_reads and self.service.is_rust and name not in keeps_snapshot
            steps[:0] = self._begin(name, may_be_reader and self.dice.random() < 0.4)
            if self.dice.random() < 0.1:
                # The Rust SDK refuses a task that does not inherit the transaction.
                inherits = self.dice.random() < 0.5 or (self.service.is_rust and not self.writer.is_daring)
                yield {"do": "task", "inherits": inherits, "steps": [*steps, *self._end(name)]}
                return

        yield from steps
        if self.dice.random() >= self.keeps:
            yield from self._end(name)

    def _may_declare(self, action: Action) -> bool:
        writer = self.writer
        if not self.service.is_rust or action.database in (*writer.site.mariadb, writer.program.isolated):
            return False
        return action.kind in ("lock", "write")

    def _begin(self, name: str, read_only: bool) -> Iterator[Step]:
        writer = self.writer
        is_isolated = name == writer.program.isolated
        options = [READ_ONLY] * read_only + [writer.level] * (is_isolated and self.service.is_rust)
        yield {"do": "begin", "database": name, "options": options, "access": self._choose_access(name)}
        if is_isolated and not self.service.is_rust and name not in writer.begun:
            yield _set_level(name, writer.level)

        self.held[name] = read_only
        writer.begun.add(name)

    def _choose_access(self, name: str) -> str:
        access = self.dice.choice(("branch", "branch", "nested", "raw")) if self.service.is_rust else "branch"
        if access == "branch" or (access == "nested" and self.service.drivers[name] in SEEN_WHEN_NESTED):
            return access

        # The SDK refuses a second raw connection, and one that keeps its snapshot during other work.
        if not self.writer.is_daring and (self.raw or name == self.writer.program.isolated):
            return "branch"
        self.raw.add(name)
        return access

    def _end(self, name: str) -> Iterator[Step]:
        while name in self.held:
            # In Python, branches are nested `with` blocks, so newer branches must end first.
            ended = name if self.service.is_rust else list(self.held)[-1]
            del self.held[ended]
            self.raw.discard(ended)
            yield {"do": "end", "database": ended}


def _set_level(name: str, level: str) -> Step:
    return {"do": "execute", "database": name, "sql": f"SET TRANSACTION ISOLATION LEVEL {level}"}


def show(steps: Sequence[Step], indent: str) -> Iterator[str]:
    """Yields a line of text for each step, for reports. Nested steps are indented."""
    for step in steps:
        words = [key if value is True else str(value) for key, value in step.items() if value and key != "steps"]
        yield indent + " ".join(words)
        yield from show(step.get("steps", ()), indent + "    ")
