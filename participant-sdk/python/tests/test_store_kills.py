"""Kills a service before and after each hook of its store, and checks that a second process finishes the transaction.

A *store* is a user's own storage that takes part in transactions through four methods, its *hooks*: `prepare`,
`commit`, `abort` and `recover`.
"""

import contextlib
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from kit import IS_FULL
from stores import Change, Folder
from support import Coordinator, Database, Process, eventually

import pactum

SERVICE = str(Path(__file__).with_name("store_service.py"))


class Veto(Folder):
    """A second store, whose `prepare` fails once the service's store has prepared.

    That aborts the transaction, so that the hook `abort` of the service's store runs.
    """

    def prepare(self, id: str, changes: list[Change]) -> None:
        if changes:
            eventually(lambda: bool(Folder(self.root.parent).branches()))
            raise ValueError("veto")
        super().prepare(id, changes)


class Site:
    def __init__(self, root: Path, coordinator: Coordinator, orders: Database) -> None:
        self.folder, self.coordinator, self.orders = Folder(root), coordinator, orders

    def copy(self, flavour: str, *trap: str, root: Path | None = None) -> Process:
        places = self.coordinator.url, self.orders.url, str(root or self.folder.root)
        return Process(sys.executable, SERVICE, flavour, *places, *trap)

    def sell(self, service: Process, *, aborts: bool = False) -> pactum.Context | None:
        """Calls the service in a transaction. Returns that transaction if it has committed, or else None."""
        veto = pactum.Store("veto", Veto(self.folder.root / "veto"))
        with (
            pactum.Pactum([self.coordinator.url], databases=[veto]) as application,
            pactum.carry(requests.Session()) as session,
            contextlib.suppress(pactum.Aborted),
        ):
            with application.transaction() as tx:
                session.post(f"http://{service.address}/").raise_for_status()
                if aborts:
                    veto.add(("lamp", 1))
            return tx
        return None

    def expect(self, is_committed: bool) -> None:
        eventually(lambda: not self.folder.branches() and not self.orders.prepared())
        assert (self.folder.read("lamp"), self.orders.keys()) == ((1, ["lamp"]) if is_committed else (None, []))


def kill_at(site: Site, flavour: str, trap: str) -> None:
    with site.copy(flavour, trap) as victim, site.copy(flavour):
        is_committed = site.sell(victim, aborts="abort" in trap) is not None
        assert victim.wait() == -signal.SIGKILL, trap
        assert "recover" in trap or is_committed == ("commit" in trap), trap
        site.expect(is_committed)


def replace_by_another_folder(site: Site, flavour: str) -> None:
    other = site.folder.root / "other"
    with site.copy(flavour, "before commit") as victim, site.copy(flavour, root=other):
        tx = site.sell(victim)
        assert tx is not None and "files" in tx.unfinished
        assert site.folder.branches() and Folder(other).read("lamp") is None
        with site.copy(flavour):
            site.expect(is_committed=True)


@pytest.mark.parametrize("flavours", [("plain", "async"), ("async", "plain")][: 2 if IS_FULL else 1])
def test_only_a_copy_with_the_same_folder_finishes_after_a_kill(flavours: tuple[str, str], tmp_path: Path) -> None:
    """Runs all cases in parallel to save time, because each case mostly waits for a timer of its coordinator."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(9) as threads:

        def site(name: str) -> Site:
            (root := tmp_path / name.replace(" ", "_")).mkdir()
            return Site(root, stack.enter_context(Coordinator(root)), Database("kills"))

        cases = [threads.submit(replace_by_another_folder, site("another folder"), flavours[1])]
        for hook in ("prepare", "abort", "commit", "recover"):
            for flavour, trap in zip(flavours, (f"before {hook}", f"after {hook}"), strict=True):
                cases.append(threads.submit(kill_at, site(trap), flavour, trap))
        for case in cases:
            case.result()
