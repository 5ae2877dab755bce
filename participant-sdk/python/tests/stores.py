"""Correct implementations of a store, for the tests.

A *store* is a user's own storage that takes part in transactions through four methods, its *hooks*: `prepare`,
`commit`, `abort` and `recover`.
"""

import asyncio
import contextlib
import os
import shutil
from pathlib import Path

Change = tuple[str, int]


class Folder:
    """A store that keeps the value of each key in a file. It calls no `fsync`, since no test simulates a power cut."""

    def __init__(self, root: Path) -> None:
        self.root, self.staged = root, root / "staged"
        self.staged.mkdir(parents=True, exist_ok=True)

    def prepare(self, id: str, changes: list[Change]) -> None:
        (self.staged / id).mkdir()
        for key, number in changes:
            (self.staged / id / key).write_text(str(number))

    def commit(self, id: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            for key in os.listdir(f"{self.staged}/{id}"):
                with contextlib.suppress(FileNotFoundError):
                    os.rename(f"{self.staged}/{id}/{key}", f"{self.root}/{key}")
            os.rmdir(f"{self.staged}/{id}")

    def abort(self, id: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self.staged / id)

    def recover(self) -> list[str]:
        return os.listdir(self.staged)

    def read(self, key: str) -> int | None:
        return int((self.root / key).read_text()) if (self.root / key).exists() else None

    def branches(self) -> list[str]:
        return [id for id in os.listdir(self.staged) if id.startswith("pactum-")]


class Async:
    """Wraps a `Folder` so that its hooks are async.

    Like a real asyncio client, the wrapper works only on the event loop on which it was created.
    """

    def __init__(self, folder: Folder) -> None:
        self._folder, self._loop = folder, asyncio.get_running_loop()

    async def _reach(self) -> Folder:
        assert asyncio.get_running_loop() is self._loop
        await asyncio.sleep(0)
        return self._folder

    async def prepare(self, id: str, changes: list[Change]) -> None:
        (await self._reach()).prepare(id, changes)

    async def commit(self, id: str) -> None:
        (await self._reach()).commit(id)

    async def abort(self, id: str) -> None:
        (await self._reach()).abort(id)

    async def recover(self) -> list[bytes]:
        return [id.encode() for id in (await self._reach()).recover()]

    async def read(self, key: str) -> int | None:
        return (await self._reach()).read(key)
