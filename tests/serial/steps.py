"""Draws how a program is written: which service runs each action, and how that service gets its connections.

The key `do` names a step:

    begin, end       take and give back the branch of `database`; `options` has READ ONLY and an isolation level
    read, execute    run `sql` on a branch that is held; `read` adds a value, and `{0}` stands for the first value
    at_commit        hands `sql` to the SDK's `at_commit`, which runs it later
    call             sends `steps` to `url`, through the SDK's layer or with headers `by_hand`
    task             runs `steps` in a task or thread, and waits; the task `inherits` the transaction or gets a clone
    fail             returns an error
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


class Writer:
    """Writes one program. With `is_daring`, the program may use forms that some version of an SDK refuses."""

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
        """The databases that a service may begin at any time."""
        return [name for name in DATABASES if self.owners[name] == service and name != self.program.isolated]

    def _report(self) -> Iterator[Step]:
        """Sometimes opens the program with a read-only query above READ COMMITTED. Later steps may write there too."""
        own = self.own(self.front)
        if not (self.is_daring and self.front.is_rust and own and self.dice.random() < 0.4):
            return

        name = self.reported = self.dice.choice(own)
        by_sql = self.dice.random() < 0.4
        yield {"do": "begin", "database": name, "options": [READ_ONLY] if by_sql else [READ_ONLY, self.level]}
        # MariaDB cannot change the level in a transaction, and has REPEATABLE READ by default.
        if by_sql and name not in self.site.mariadb:
            yield _set_level(name, self.level)
        yield {"do": "execute", "database": name, "sql": "SELECT count(*) FROM counters"}
        yield {"do": "end", "database": name}


class Handler:
    """Writes the steps of one request to a service."""

    def __init__(self, writer: Writer, service: Service, callers: Sequence[Service]) -> None:
        self.writer, self.dice, self.service, self.callers = writer, writer.dice, service, callers
        #: The branches that this request holds now, oldest first, and whether each is read-only.
        self.held: dict[str, bool] = {}
        #: The chance that the request keeps a branch after a statement. With 0, it takes the branch anew for each.
        self.keeps = self.dice.choice((0, 0.5, 1, 1))
        self.declares = self.dice.choice((0, 0, 0.7))

    def write(self) -> Iterator[Step]:
        writer = self.writer
        if self.keeps and self.dice.random() < 0.4:
            own = writer.own(self.service)
            for name in self.dice.sample(own, len(own)):
                yield from self._begin(name, read_only=False)

        # A called service must return when the next action belongs to one of its callers. Sometimes it returns earlier.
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

        # Prefer `at_commit` for a service's last statement, because version 0.2.0 allows it only there.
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
            # After `_report`, a read-only branch would reuse the report's snapshot, which is older than the locks.
            may_be_reader = only_reads and self.service.is_rust and name != self.writer.reported
            steps[:0] = self._begin(name, may_be_reader and self.dice.random() < 0.4)
            if self.dice.random() < 0.1:
                yield {"do": "task", "inherits": self.dice.random() < 0.5, "steps": [*steps, *self._end(name)]}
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

        # A lock may go into `at_commit` only in strict mode, which runs it before later statements. A read must follow
        # at once, because two such locks in a row could be taken in the other order.
        return writer.site.is_strict and writer.left[0].kind == "read"

    def _begin(self, name: str, read_only: bool) -> Iterator[Step]:
        writer = self.writer
        is_isolated = name == writer.program.isolated
        options = [READ_ONLY] * read_only + [writer.level] * (is_isolated and self.service.is_rust)
        yield {"do": "begin", "database": name, "options": options}
        if is_isolated and not self.service.is_rust and name not in writer.begun:
            yield _set_level(name, writer.level)

        self.held[name] = read_only
        writer.begun.add(name)

    def _end(self, name: str) -> Iterator[Step]:
        while name in self.held:
            # In Python, branches are nested `with` blocks, so newer branches must end first.
            ended = name if self.service.is_rust else list(self.held)[-1]
            del self.held[ended]
            yield {"do": "end", "database": ended}


def _set_level(name: str, level: str) -> Step:
    return {"do": "execute", "database": name, "sql": f"SET TRANSACTION ISOLATION LEVEL {level}"}


def show(steps: Sequence[Step], indent: str) -> Iterator[str]:
    """Yields a line for each step."""
    for step in steps:
        words = [key if value is True else str(value) for key, value in step.items() if value and key != "steps"]
        yield indent + " ".join(words)
        yield from show(step.get("steps", ()), indent + "    ")
