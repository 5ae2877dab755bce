"""Tests `check_store`, the conformance test for stores: it must pass correct ones, and find each deliberate bug.

A *store* is a user's own storage that takes part in transactions through four methods, its *hooks*: `prepare`,
`commit`, `abort` and `recover`.
"""

import asyncio
import contextlib
import fcntl
import gc
import json
import re
import sqlite3
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest
from stores import Async, Change, Folder
from support import PATIENCE

from pactum.testing import StoreFault, check_store


@pytest.fixture(autouse=True)
def small_heap() -> Iterator[None]:
    """Hides the objects of other tests from the garbage collector, to make these tests faster.

    `check_store` runs the collector each time that it simulates a restart.
    """
    gc.freeze()
    yield
    gc.unfreeze()


def check(open: Any) -> None:
    check_store(open, lambda key, number: (key, number), lambda store, key: store.read(key))


class Faulty(Folder):
    def __init__(self, root: Path, fault: str) -> None:
        super().__init__(root)
        self._fault, self._at_start = fault, super().recover()
        self._own: dict[str, list[Change]] = {}

    def _apply(self, changes: list[Change]) -> None:
        for key, number in changes:
            (self.root / key).write_text(str(number))

    def _saved(self, id: str) -> list[Change]:
        return [(file.name, int(file.read_text())) for file in (self.staged / id).glob("*")]

    def prepare(self, id: str, changes: list[Change]) -> None:
        self._own[id] = changes
        if changes or self._fault != "skips an empty list":
            super().prepare(id, changes[::-1] if self._fault == "reverses" else changes)
        if self._fault == "applies early":
            self._apply(changes)

    def commit(self, id: str) -> None:
        match self._fault:
            case "keeps the id":
                return self._apply(self._saved(id))
            case "applies, then removes":
                self._apply(self._saved(id))
                return super().abort(id)
            case "removes, then applies":
                saved = self._saved(id)
                super().abort(id)
                return self._apply(saved)
            case "commits from memory":
                self._apply(self._own.get(id, []))
            case "commit needs the id":
                (self.staged / id).stat()
        super().commit(id)

    def abort(self, id: str) -> None:
        match self._fault:
            case "abort applies":
                super().commit(id)
            case "abort needs the id":
                (self.staged / id).stat()
            case "abort deletes keys":
                for key, _ in self._own.get(id, []):
                    (self.root / key).unlink(missing_ok=True)
        super().abort(id)

    def recover(self) -> list[str]:
        known = {"lists its own": [*self._own], "lists once": [*self._own, *self._at_start]}
        return [id for id in super().recover() if id in known.get(self._fault, [id])]


class InThread(Async):
    async def commit(self, id: str) -> None:
        await asyncio.to_thread(self._folder.commit, id)


def plain(store: Folder) -> Folder:
    return store


FAULTS = {
    "applies early": "after `prepare`.*only `commit` may apply",
    "abort applies": "after `abort`.*must discard",
    "reverses": "in their order",
    "skips an empty list": "misses an id that has no changes",
    "lists its own": "misses a branch after a restart",
    "lists once": "misses a branch of another process",
    "keeps the id": "lists a branch after its `commit`",
    "commits from memory": "after a repeated `commit`, `read` returns 1 instead of 2",
    "abort deletes keys": "after a repeated `abort`",
    "commit needs the id": "`commit` has failed with FileNotFoundError.*if it is gone",
    "abort needs the id": "`abort` has failed with FileNotFoundError.*if it is gone",
    "applies, then removes": "overlapped at test_check_store.py.*one atomic step",
    "removes, then applies": "cut off at .*one atomic step",
}


@pytest.mark.parametrize(
    ("fault", "flavour"),
    # The faults with "then" in their name show only if a hook is interrupted half-way. `check_store` interrupts plain,
    # async and threaded hooks in different ways, so test those faults with all three kinds of store.
    [(fault, each) for fault in FAULTS for each in ((plain, Async, InThread) if "then" in fault else (plain,))],
)
def test_a_planted_fault_is_found(fault: str, flavour: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pactum.testing._rules.LOCK_WAIT", PATIENCE)
    with pytest.raises(StoreFault, match=FAULTS[fault]):
        check(lambda: flavour(Faulty(tmp_path, fault)))
    assert Folder(tmp_path).recover() == []


@pytest.mark.parametrize("flavour", [plain, Async, InThread])
def test_a_folder_passes(flavour: Any, tmp_path: Path) -> None:
    async def open() -> Any:
        return flavour(Folder(tmp_path))

    Folder(tmp_path).prepare("foreign", [])
    check(open)
    assert Folder(tmp_path).recover() == ["foreign"]


def test_a_store_that_admits_one_process_passes(tmp_path: Path) -> None:
    class Exclusive(Folder):
        def __init__(self) -> None:
            super().__init__(tmp_path)
            with contextlib.ExitStack() as stack:
                fcntl.flock(stack.enter_context((tmp_path / "lock").open("w")), fcntl.LOCK_EX | fcntl.LOCK_NB)
                self.close = stack.pop_all().close

    check(Exclusive)


def test_the_sqlite_store_of_the_readme_passes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Keep a reference to the exception of each hook whose crash `check_store` simulates, as a slow thread would. The
    # hook's SQLite locks must be released even though its exception is still alive.
    kept, set_exception = [], Future.set_exception

    def keep(future, error):
        kept.append(error)
        set_exception(future, error)

    monkeypatch.setattr(Future, "set_exception", keep)
    section = (Path(__file__).parents[1] / "README.md").read_text().partition("## Your own store")[2]
    hooks, _, test, *_ = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("pactum.testing._rules.LOCK_WAIT", 0.02)
    exec(hooks + test, {"contextlib": contextlib, "json": json, "sqlite3": sqlite3})
