"""A service whose commits can be made to fail, for the test of the alert about failing branches.

Once a second, it commits a transaction in a custom store that keeps its data as files in a folder. The store's method
`commit` fails for as long as that folder has a file named `broken`.
"""

import contextlib
import os
import time
from pathlib import Path

import pactum

FOLDER = Path(os.environ["FOLDER"])


class Tickets:
    def prepare(self, id: str, changes: list[None]) -> None:
        (FOLDER / f"{id}.staged").touch()

    def commit(self, id: str) -> None:
        if (FOLDER / "broken").exists():
            raise OSError("the printer has no paper")
        with contextlib.suppress(FileNotFoundError):
            (FOLDER / f"{id}.staged").rename(FOLDER / f"{id}.sold")

    def abort(self, id: str) -> None:
        (FOLDER / f"{id}.staged").unlink(missing_ok=True)

    def recover(self) -> list[str]:
        return [file.stem for file in FOLDER.glob("*.staged")]


if __name__ == "__main__":
    tickets = pactum.Store("tickets", Tickets())
    pactum.connect(*os.environ["COORDINATORS"].split(","), databases=[tickets])
    while True:
        with contextlib.suppress(pactum.Aborted, pactum.Refused, pactum.OutcomeUnknown), pactum.transaction():
            tickets.add(None)
        time.sleep(1)
