"""The rules that the hooks of a store must keep.

The test does not know what a change means. So it first commits some changes without faults, and records what `read`
returns after each commit. Each scenario with faults then uses fresh keys, and must produce the same values.
"""

import contextlib
import secrets
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from typing import Any, overload

from .._postgres import branch_name
from .._store_hooks import StoreHooks
from .._store_ids import id_of
from ..v1.types_pb2 import TransactionId
from ._copy import CALL_WAIT, Copy, StoreFault, ensure_ends, fault, result
from ._steps import Interruption

#: The test interrupts a commit at each of its steps in turn, up to this many. A step is a line or a call in the store's
#: code; see `_steps.py`.
_STEPS_MAX = 200
#: If a second commit takes longer than this many seconds, it probably waits for a lock that the paused commit holds.
#: The test then resumes the paused commit.
LOCK_WAIT = 0.3

_MUST_WORK = "the hook must succeed in a healthy store, in any thread"
_MUST_SAVE = "`prepare` must save the id and its changes in the store, and `recover` must list them from there"
_MUST_SAVE_EMPTY = "`prepare` must save an empty list too, because the SDK labels the store with one"
_MUST_REPEAT = "`commit` and `abort` must remove only their id, and must succeed without effect if it is gone"
_MUST_BE_ATOMIC = (
    "`commit` must read, apply and remove a change in one atomic step: a rename, a script or a local transaction"
)


@overload
def check_store[S: StoreHooks[Any]](
    open: Callable[[], Awaitable[S]], change: Callable[[str, int], object], read: Callable[[S, str], object]
) -> None: ...


@overload
def check_store[S: StoreHooks[Any]](
    open: Callable[[], S], change: Callable[[str, int], object], read: Callable[[S, str], object]
) -> None: ...


def check_store(
    open: Callable[[], object], change: Callable[[str, int], object], read: Callable[[Any, str], object]
) -> None:
    """Tests a store's hooks with restarts, repetitions, commits that overlap, and commits that are cut off.

    ``open()`` returns the hooks, and opens the same storage again on each call, as another process would. Use
    throw-away storage, because the test commits changes. If the returned object has ``close`` or ``aclose``, that
    method is called when the test is done with the object.

    ``change(key, number)`` builds a change, which may set, add or append the number. Keys are short texts of a-z and
    0-9.

    ``read(store, key)`` returns the committed value of a key, and must also succeed for a key that was never written.
    The value must not contain the key, because the test compares the values of different keys.

    The hooks, ``open`` and ``read`` may be async. This function still blocks, and gives each opened store an event loop
    of its own. The test cannot find a missing ``fsync``, because it does not simulate a power loss.

    Raises :class:`StoreFault` for the first rule that the store breaks.
    """
    check = _Check(open, change, read)
    try:
        check.undisturbed()
        check.order()
        check.restarts()
        check.repetitions()
        check.crashes()
        check.overlaps()
    finally:
        check.clean_up()


def _new_id() -> str:
    id = TransactionId(incarnation=secrets.token_bytes(16), gid=secrets.token_bytes(16))
    return id_of(branch_name("pactum:check-store:", id, secrets.randbits(64)))


def _new_keys() -> list[str]:
    """Returns two keys for one branch, so that the test notices a commit that was only half applied."""
    return [f"key{secrets.token_hex(8)}" for _ in range(2)]


def _listed(copy: Copy) -> list[str]:
    return list(result(copy.start("recover"), "`recover`", _MUST_WORK))


def _expect_listed(copy: Copy, id: str, expected: bool, otherwise: str, cure: str) -> None:
    if (id in (listed := _listed(copy))) != expected:
        raise fault(f"`recover` {otherwise}: the id is {id}, and the list is {listed}", cure)


class _Check:
    def __init__(
        self, open: Callable[[], object], change: Callable[[str, int], object], read: Callable[[Any, str], object]
    ) -> None:
        self._open, self._change, self._read_key = open, change, read
        #: The expected values of a key: before any commit, after committing the number 1, and after committing 1 and
        #: then 2.
        self._readings: list[object] = []
        #: The ids of all branches that the test has tried to prepare. `clean_up` aborts them, in case any is still in
        #: the store.
        self._ids: list[str] = []

    def undisturbed(self) -> None:
        keys = _new_keys()
        with Copy(self._open) as copy:
            self._readings.append(self._read(copy, keys[0]))
            for number in (1, 2):
                self._transact(copy, keys, [number])
                if (reading := self._read(copy, keys[0])) in self._readings:
                    found = f"after a commit with the number {number}, `read` still returns {reading!r}"
                    raise fault(found, "`commit` must apply all changes, and `read` must show their number")
                self._readings.append(reading)
            self._expect(copy, keys, 2, "for a second key", "`commit` must apply all changes, and `read` omit the key")

    def order(self) -> None:
        keys = _new_keys()
        with Copy(self._open) as copy:
            self._transact(copy, keys, [1, 2])
            self._expect(copy, keys, 2, "after two changes in one commit", "`commit` must apply them in their order")

    def restarts(self) -> None:
        kept, discarded = _new_keys(), _new_keys()
        with Copy(self._open) as copy:
            committed, aborted = self._prepare(copy, kept, [1]), self._prepare(copy, discarded, [1])
            empty = self._prepare(copy, [], [])
            self._expect(copy, kept, 0, "after `prepare`", "only `commit` may apply changes")

        with Copy(self._open) as copy:
            for id in (committed, aborted):
                _expect_listed(copy, id, True, "misses a branch after a restart", _MUST_SAVE)
            _expect_listed(copy, empty, True, "misses an id that has no changes", _MUST_SAVE_EMPTY)
            for hook, id in (("abort", aborted), ("commit", committed)):
                result(copy.start(hook, id), f"`{hook}` after a restart", _MUST_SAVE)
                _expect_listed(copy, id, False, f"lists a branch after its `{hook}`", _MUST_REPEAT)
                _expect_listed(copy, empty, True, f"misses an id after the `{hook}` of another", _MUST_REPEAT)
            result(copy.start("abort", empty), "`abort` of an id that has no changes", _MUST_WORK)

        with Copy(self._open) as copy:
            self._expect(copy, kept, 1, "after a `commit` between two restarts", _MUST_SAVE)
            self._expect(copy, discarded, 0, "after `abort`", "`abort` must discard the changes")
            for id in (committed, aborted, empty):
                _expect_listed(copy, id, False, "lists a finished branch after a restart", _MUST_REPEAT)

    def repetitions(self) -> None:
        keys = _new_keys()
        with Copy(self._open) as copy:
            aborted = self._prepare(copy, keys, [3])
            result(copy.start("abort", aborted), "`abort`", _MUST_WORK)
            committed = self._transact(copy, keys, [1])
            self._repeat(copy, keys, 1, commit=committed, abort=aborted)
            self._transact(copy, keys, [2])
            self._repeat(copy, keys, 2, commit=committed, abort=aborted)

        with Copy(self._open) as copy:
            self._repeat(copy, keys, 2, commit=committed, abort=aborted)
            for hook in ("commit", "abort"):
                result(copy.start(hook, _new_id()), f"`{hook}` of an unknown id", _MUST_REPEAT)

    def _repeat(self, copy: Copy, keys: list[str], commits: int, **ids: str) -> None:
        for hook, id in ids.items():
            result(copy.start(hook, id), f"a repeated `{hook}`", _MUST_REPEAT)
            self._expect(copy, keys, commits, f"after a repeated `{hook}`", _MUST_REPEAT)

    def crashes(self) -> None:
        """Crashes a commit at each step in turn. After each crash, the reopened store must complete that commit."""
        id, keys, what = "", _new_keys(), ""
        for steps in range(_STEPS_MAX):
            with Copy(self._open) as copy:
                if id:
                    self._finish(copy, id, what)
                    self._expect(copy, keys, 1, f"after {what}", _MUST_BE_ATOMIC)

                keys = _new_keys()
                id, crash = self._prepare(copy, keys, [1]), Interruption(copy.store.commit, steps, crashes=True)
                ensure_ends(copy.start("commit", id, interruption=crash), "`commit`")
            if not crash.place.done():
                return
            what = f"a `commit` that was cut off at {crash.place.result()}"

    def overlaps(self) -> None:
        with Copy(self._open) as slow, ThreadPoolExecutor(1) as thread:
            try:
                other = Copy(self._open)
            except StoreFault:
                return  # The store admits one process at a time, in which the hooks of one id never overlap.
            with other:
                for steps in range(_STEPS_MAX):
                    if not self._overlap(slow, other, steps, thread):
                        return

    def _overlap(self, slow: Copy, other: Copy, steps: int, thread: ThreadPoolExecutor) -> bool:
        """Pauses the commit of `slow` after `steps` steps, while `other` commits the same id and a later transaction.

        Returns False if the commit has fewer steps than that.
        """
        keys = _new_keys()
        id, hang = self._prepare(slow, keys, [1]), Interruption(slow.store.commit, steps, crashes=False)
        _expect_listed(other, id, True, "misses a branch of another process", _MUST_SAVE)

        stopped: Future[Any] = slow.start("commit", id, interruption=hang)
        try:
            wait([stopped, hang.place], CALL_WAIT, FIRST_COMPLETED)
            if not hang.place.done():
                result(stopped, "`commit`", _MUST_WORK)
                return False
            overtaking = thread.submit(self._overtake, other, id, keys)
            wait([overtaking], LOCK_WAIT)
        finally:
            hang.resume.set()

        what = f"two commits of one id have overlapped at {hang.place.result()}"
        ensure_ends(stopped, "`commit`")
        decided = overtaking.result()
        for each in decided:
            self._finish(other, each, what)
        self._expect(other, keys, len(decided), f"after {what}", _MUST_BE_ATOMIC)
        return True

    def _overtake(self, copy: Copy, id: str, keys: list[str]) -> list[str]:
        """Commits `id`, and then a later transaction on the same keys.

        Any hook may fail here because the paused commit holds a lock. So this returns the ids that were prepared, which
        the caller must finish.
        """
        decided = [id]
        with contextlib.suppress(StoreFault):
            result(copy.start("commit", id), "`commit`", _MUST_WORK)
            decided.append(self._prepare(copy, keys, [2]))
            result(copy.start("commit", decided[-1]), "`commit`", _MUST_WORK)
        return decided

    def _finish(self, copy: Copy, id: str, what: str) -> None:
        if id in _listed(copy):
            result(copy.start("commit", id), f"the repetition after {what}", _MUST_BE_ATOMIC)
            _expect_listed(copy, id, False, f"lists a committed branch after {what}", _MUST_BE_ATOMIC)

    def clean_up(self) -> None:
        """Aborts every id that the test has prepared. It does not ask `recover`, which may be faulty."""
        if self._ids:
            with contextlib.suppress(StoreFault), Copy(self._open) as copy:
                for id in self._ids:
                    ensure_ends(copy.start("abort", id), "`abort`")

    def _read(self, copy: Copy, key: str) -> object:
        cure = "it must also return a value for a key that was never written"
        reading = result(copy.run(self._read_key, copy.store, key), "`read`", cure)
        # Copy a collection, because the store may change the returned object later.
        return reading.copy() if isinstance(reading, list | dict | set) else reading

    def _prepare(self, copy: Copy, keys: list[str], numbers: Sequence[int]) -> str:
        self._ids.append(id := _new_id())
        changes = [self._change(key, number) for number in numbers for key in keys]
        cure = _MUST_WORK if changes else _MUST_SAVE_EMPTY
        result(copy.start("prepare", id, changes), f"`prepare` with {len(changes)} changes", cure)
        return id

    def _transact(self, copy: Copy, keys: list[str], numbers: Sequence[int]) -> str:
        id = self._prepare(copy, keys, numbers)
        result(copy.start("commit", id), "`commit`", _MUST_WORK)
        return id

    def _expect(self, copy: Copy, keys: list[str], commits: int, when: str, cure: str) -> None:
        """Checks that each key has the value that was recorded after `commits` commits without faults."""
        for key in keys:
            if (found := self._read(copy, key)) != self._readings[commits]:
                raise fault(f"{when}, `read` returns {found!r} instead of {self._readings[commits]!r}", cure)
