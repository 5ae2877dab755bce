"""Turns a *program* (a random transaction, as a list of SQL *actions*) into *steps*: JSON instructions for services.

Random choices decide which service runs each action, and when that service opens and releases each *branch*, which is
the transaction's connection to one database. The key `do` has the kind of a step:

    begin, end   open and release the branch in `database`; `options` may have READ ONLY and an isolation level
    read         runs `sql` on an open branch, and appends the result to the list of values that the program has read
    execute      runs `sql` on an open branch; `{0}` in the SQL stands for the first value that the program has read
    at_commit    passes `sql` to the SDK's method `at_commit`, which runs the statement later
    call         sends `steps` to the service at `url`; with `by_hand`, the caller sets Pactum's headers itself
    task         runs `steps` in a new task or thread, and waits for it; with `inherits`, the transaction is also the
                 task's current transaction, and otherwise the task gets it only as an argument
    fail         returns an error, so that the transaction aborts
"""

from collections import deque
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from .programs import DATABASES, Action, Item, Program
from .sites import Service, Site

Step = dict[str, Any]

READ_ONLY = "READ ONLY"
LEVELS = ("REPEATABLE READ", "SERIALIZABLE")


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
        #: The databases with a `begin` that has no options.
        self.plain: set[str] = set()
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

    def outdated(self) -> set[Item]:
        """Returns the items that the written program reads from the older snapshot of its report.

        A plain `begin` continues the report's local transaction, and so keeps a snapshot from before
        the program's locks. docs/start/exceptions.md lists this exception.
        """
        keeps_snapshot = self.reported in self.plain
        return {item for item in self.program.items("read") if keeps_snapshot and item.database == self.reported}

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
        yield {"do": "begin", "database": name, "options": [READ_ONLY] if by_sql else [READ_ONLY, self.level]}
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
        #: The probability that a branch stays open after a statement. With 0, each statement opens its branch again.
        self.keeps = self.dice.choice((0, 0.5, 1, 1))
        self.declares = self.dice.choice((0, 0, 0.7))

    def write(self) -> Iterator[Step]:
        writer = self.writer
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

    def _call(self, service: Service) -> Step:
        by_hand = self.dice.random() < 0.5 and (self.writer.is_daring or not self.writer.has_declared)
        url = f"http://127.0.0.1:{service.port}/{self.dice.choice(('layer', 'by_hand'))}"
        steps = list(Handler(self.writer, service, [*self.callers, self.service]).write())
        return {"do": "call", "url": url, "by_hand": by_hand, "steps": steps}

    def _act(self, action: Action) -> Iterator[Step]:
        name, only_reads = action.database, action.kind in ("read", "glance")

        # Make `at_commit` more likely for a service's last statement.
        is_last = all(self.writer.owners[later.database] != self.service for later in self.writer.left)
        if self._may_declare(action) and self.dice.random() < (0.6 if is_last else self.declares):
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
            # That branch would reuse the report's snapshot, which was taken before the program's locks.
            may_be_reader = only_reads and self.service.is_rust and name != self.writer.reported
            steps[:0] = self._begin(name, may_be_reader and self.dice.random() < 0.4)
            if self.dice.random() < 0.1:
                # A handle refuses a task that does not inherit the transaction.
                inherits = self.dice.random() < 0.5 or self.service.drivers[name] == "handle"
                yield {"do": "task", "inherits": inherits, "steps": [*steps, *self._end(name)]}
                return

        yield from steps
        if self.dice.random() >= self.keeps:
            yield from self._end(name)

    def _may_declare(self, action: Action) -> bool:
        writer = self.writer
        if not self.service.is_rust or action.database in (*writer.site.mariadb, writer.program.isolated):
            return False
        if action.kind != "lock":
            return action.kind == "write"

        # A statement that takes a lock may be deferred with `at_commit` because the SDK runs
        # deferred statements before any later statement. The next action must also be a read, because two deferred
        # locks in a row could be taken in the wrong order.
        return writer.left[0].kind == "read"

    def _begin(self, name: str, read_only: bool) -> Iterator[Step]:
        writer = self.writer
        is_isolated = name == writer.program.isolated
        options = [READ_ONLY] * read_only + [writer.level] * (is_isolated and self.service.is_rust)
        yield {"do": "begin", "database": name, "options": options}
        if is_isolated and not self.service.is_rust and name not in writer.begun:
            yield _set_level(name, writer.level)

        self.held[name] = read_only
        writer.begun.add(name)
        if not options:
            writer.plain.add(name)

    def _end(self, name: str) -> Iterator[Step]:
        while name in self.held:
            # In Python, branches are nested `with` blocks, so newer branches must end first.
            ended = name if self.service.is_rust else list(self.held)[-1]
            del self.held[ended]
            yield {"do": "end", "database": ended}


def _set_level(name: str, level: str) -> Step:
    return {"do": "execute", "database": name, "sql": f"SET TRANSACTION ISOLATION LEVEL {level}"}


def show(steps: Sequence[Step], indent: str) -> Iterator[str]:
    """Yields a line of text for each step, for reports. Nested steps are indented."""
    for step in steps:
        words = [key if value is True else str(value) for key, value in step.items() if value and key != "steps"]
        yield indent + " ".join(words)
        yield from show(step.get("steps", ()), indent + "    ")
