"""Plans of random views, and the rows that they leave if they run one after the other.

Each lock guards one text in each database. Every plan is correct if a plain block is a transaction of its database, and
a block of Pactum one of all databases:

* A lock is taken in a transaction, and what is written under it commits no later than that transaction.
* Locks are taken in the order of their numbers, so there is no deadlock.
* All locks are taken before the first is freed. So the views are serial in the order in which they got their last lock.
"""

from dataclasses import dataclass, replace

ALIASES = "default", "stock", "third"
LOCKS = "row", "update", "advisory", "table", "row in a function", "advisory in a function"
READS = "get", "raw", "iterator"
WRITES = "update", "save", "update_or_create", "function"
ASIDES = "read", "raw read", "update", "get_or_create"
NUMBERS = range(3)


@dataclass(frozen=True)
class Lock:
    number: int
    alias: str
    how: str


@dataclass(frozen=True)
class Append:
    """Reads two texts of a lock, and adds to the target who has found which length in the source."""

    number: int
    source: str
    target: str
    read: str = "get"
    write: str = "update"


@dataclass(frozen=True)
class Aside:
    """A statement that needs no lock, and changes no text."""

    alias: str
    how: str


@dataclass(frozen=True)
class Block:
    is_plain: bool
    aliases: tuple
    steps: tuple
    savepoint: bool = True
    #: Whether it ends with an exception, which is caught around it.
    is_undone: bool = False


@dataclass(frozen=True)
class View:
    name: str
    #: "middleware", "request" without the middleware, or "job" outside of any request.
    entry: str
    has_key: bool
    steps: tuple


@dataclass(frozen=True)
class Place:
    """What surrounds a step."""

    is_shared: bool
    #: The databases of the plain blocks, from the outside.
    plain: tuple = ()
    held: tuple = ()

    def guarded_by(self, lock):
        commit_later = () if self.is_shared else self.plain[: self.plain.index(lock.alias)]
        return [alias for alias in ALIASES if alias not in commit_later]


class Planner:
    """Makes views that share their locks."""

    def __init__(self, random):
        self.random = random
        self.locks = [Lock(number, random.choice(ALIASES), random.choice(LOCKS)) for number in NUMBERS]

    def view(self, name):
        entry = self.random.choice(["middleware", "middleware", "request", "job"])
        has_key = entry != "job" and self._chance(0.3)
        # Most views want the same lock, so that somebody waits whenever it is freed.
        wanted = [lock for lock, share in zip(self.locks, (0.2, 0.8, 0.2), strict=True) if self._chance(share)]
        place = Place(is_shared=entry == "middleware" or has_key)
        # A database that is used before the lock tends to commit after it. Then only the wait protects its texts.
        before = [self._aside(alias) for alias in self.random.sample(ALIASES, self.random.randint(0, len(ALIASES)))]
        return View(name, entry, has_key, (*before, *self._steps(place, wanted or self.locks[1:2])))

    def _chance(self, share):
        return self.random.random() < share

    def _steps(self, place, wanted):
        """Steps that take the wanted locks, and work under all locks."""
        if self._chance(0.35):
            middle = [self._any_block(place, wanted)]
        elif not wanted:
            middle = [self._append(place, lock) for lock in place.held]
        elif place.is_shared or wanted[0].alias in place.plain:
            middle = [wanted[0], *self._steps(replace(place, held=(*place.held, wanted[0])), wanted[1:])]
        else:
            middle = [self._plain_block(place, wanted, wanted[0].alias)]
        return (*self._extras(place), *middle, *self._extras(place))

    def _extras(self, place):
        if self._chance(0.2):
            yield self._aside(self.random.choice(ALIASES))
        if place.held and self._chance(0.15):
            yield self._append(place, self.random.choice(place.held))
        if place.held and self._chance(0.05):
            yield self._any_block(place, [])

    def _aside(self, alias):
        return Aside(alias, self.random.choice(ASIDES))

    def _append(self, place, lock):
        target = self.random.choice(place.guarded_by(lock))
        source = self.random.choice(ALIASES)
        return Append(lock.number, source, target, self.random.choice(READS), self.random.choice(WRITES))

    def _plain_block(self, place, wanted, alias):
        return Block(True, (alias,), self._steps(replace(place, plain=(*place.plain, alias)), wanted))

    def _any_block(self, place, wanted):
        if self._chance(0.5):
            block = self._plain_block(place, wanted, self.random.choice(ALIASES))
        else:
            named = self.random.sample(ALIASES, self.random.randint(0, len(ALIASES)))
            block = Block(False, tuple(named), self._steps(replace(place, is_shared=True), wanted))
        covers_all = place.is_shared or not block.is_plain
        if covers_all and self._chance(0.15):
            return replace(block, is_undone=True)
        return replace(block, savepoint=self._chance(0.8))


def appended(name, source, target):
    return f"{target}{name}:{len(source)} "


def serial_texts(views):
    """The text for each database and lock, after these views have run in this order."""
    texts = {(alias, number): "" for alias in ALIASES for number in NUMBERS}
    for view in views:
        for step in kept_appends(view.steps):
            target = step.target, step.number
            texts[target] = appended(view.name, texts[step.source, step.number], texts[target])
    return texts


def kept_appends(steps):
    for step in steps:
        if isinstance(step, Append):
            yield step
        elif isinstance(step, Block) and not step.is_undone:
            yield from kept_appends(step.steps)
