"""Tests transactions that change both a PostgreSQL database and a store.

A *store* is a user's own storage that takes part in transactions through four methods, its *hooks*: `prepare`,
`commit`, `abort` and `recover`.
"""

import asyncio
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Literal
from unittest.mock import DEFAULT, Mock, patch

import pytest
from stores import Async, Change, Folder
from support import PATIENCE, Coordinator, Database, call, eventually, write

import pactum
from pactum._catch_up import CatchUp
from pactum._control import HookError
from pactum._examine import examine_store
from pactum._store_ids import Contents, id_of, new_label, overruled_mark
from pactum.v1 import participants_pb2 as p
from pactum.v1 import types_pb2 as types

NAME = f"pactum:my-log:{7:032x}:{9:032x}:{11:016x}"


class Site:
    def __init__(self, coordinator: Coordinator, orders: Database, root: Path) -> None:
        self.folder = Folder(root)
        self.hooks = Mock(wraps=self.folder)
        self.files: pactum.Store[Change] = pactum.Store("files", self.hooks)
        self.orders = pactum.Postgres("orders", orders.url)
        self.pactum = pactum.connect(coordinator.url, databases=[self.orders, self.files])
        assert self.pactum._participant is not None
        self.participant = self.pactum._participant
        self.hooks.prepare.reset_mock()

    def sell(self, key: str, number: int = 1, order: Literal["none"] | None = None) -> None:
        """Writes to the store and then to the database, in one transaction."""
        with pactum.transaction(commit_order=order):
            self.files.add((key, number))
            write(self.orders, key)


@pytest.fixture
def site(own_coordinator: Coordinator, orders: Database, tmp_path: Path) -> Iterator[Site]:
    site = Site(own_coordinator, orders, tmp_path)
    with site.pactum:
        yield site


def test_ids_are_those_of_the_rust_sdk() -> None:
    id = "pactum-my-log-00000000000000000000000000000007-00000000000000000000000000000009-000000000000000b"
    label = "pactum_store_019b76da00007000800000000000002a"
    assert id_of(NAME) == id
    assert Contents.of([id, label, NAME, f"{id}.tmp", f"{label}.tmp", f".{id}", id[:-1], ""]) == (
        [label],
        [NAME],
        set(),
    )
    assert Contents.of(["pactum_store_shelf_owner", "pactum_store_other_owner.tmp"]).owners() == {"shelf"}
    assert overruled_mark(NAME) == "pactum_store_00000000000000000000000000000009_000000000000000b_overruled"
    assert uuid.UUID(new_label().removeprefix("pactum_store_")).version == 7


def test_several_calls_make_one_branch_in_their_order(site: Site) -> None:
    with pactum.transaction() as tx:
        for number in (1, 2):
            with call(tx) as called:
                site.files.add(("a", number), called)
        site.files.add(("a", 3))
        site.hooks.prepare.assert_not_called()
    assert [each.args[1] for each in site.hooks.prepare.mock_calls] == [[("a", 1), ("a", 2), ("a", 3)]]
    assert (site.folder.read("a"), site.hooks.commit.call_count) == (3, 1)

    with pytest.raises(pactum.PactumError, match="has ended"):
        site.files.add(("a", 4), tx)


def test_an_abort_before_the_vote_needs_no_hook(site: Site) -> None:
    with pytest.raises(KeyError), pactum.transaction() as tx:
        with call(tx) as called:
            site.files.add(("a", 1), called)
        raise KeyError
    site.pactum.close()
    assert site.hooks.prepare.mock_calls == site.hooks.abort.mock_calls == []


def test_a_forgotten_branch_votes_no(site: Site) -> None:
    with pytest.raises(pactum.Aborted, match="no open work"), pactum.transaction():
        site.files.add(("a", 1))
        site.participant._branches.clear()


def test_an_error_of_prepare_aborts_everything(site: Site, orders: Database) -> None:
    with pytest.raises(pactum.Aborted, match="`prepare` failed with FileNotFoundError.*no/file"):
        site.sell("no/file")
    assert site.folder.branches() == orders.keys() == []


def test_a_commit_is_repeated_after_an_error(site: Site) -> None:
    site.hooks.commit.side_effect = [OSError("busy"), DEFAULT]
    site.sell("a")
    eventually(lambda: site.folder.read("a") == 1)


@pytest.mark.parametrize("who", ["writer", "reader"])
def test_a_late_commit_is_awaited(who: str, site: Site, orders: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    is_late, go_on, pause = threading.Event(), threading.Event(), CatchUp._pause

    def late(id: str) -> None:
        if not is_late.is_set():
            is_late.set()
            go_on.wait(PATIENCE)
        site.folder.commit(id)

    site.hooks.commit.side_effect = late
    monkeypatch.setattr("pactum._backlog.LINGERS", 0)
    monkeypatch.setattr(CatchUp, "_pause", lambda wait: (go_on.set(), pause(wait))[1])
    with ThreadPoolExecutor() as threads:
        # In the default order, the database would keep its lock until the store has committed.
        first = threads.submit(site.sell, "a", 1, "none" if who == "writer" else None)
        assert is_late.wait(PATIENCE)
        if who == "writer":
            site.sell("a", 2)
        else:
            assert orders.keys() == [], "the store commits first, although it was used first"
            pactum.catch_up(site.files, after=[site.orders])
            assert site.folder.read("a") == 1
        go_on.set()
        first.result()
    assert site.folder.read("a") == (2 if who == "writer" else 1)


def test_a_wiped_store_votes_no_and_gets_a_new_label(site: Site, orders: Database) -> None:
    site.sell("a")
    (old,) = Contents.of(site.folder.recover()).labels
    site.folder.abort(old)
    with pytest.raises(pactum.Aborted, match="wiped"):
        site.sell("b")

    (new,), (stream,) = Contents.of(site.folder.recover()).labels, site.participant.streams
    eventually(lambda: stream._registered["files"].identity == new != old)
    site.sell("c")
    assert orders.keys() == ["a", "c"]


def test_the_label_of_another_copy_is_registered(site: Site) -> None:
    site.sell("a")
    site.folder.prepare(later := new_label(), [])
    (store,), (stream,) = site.participant.stores, site.participant.streams
    store.prepared("")
    site.participant._renew_label(store)
    eventually(lambda: stream._registered["files"].replaces == [later])


def test_an_outage_fails_requests_until_the_store_is_back(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.sell("a")
    state = site.participant.stores[0]._availability
    monkeypatch.setattr(site.participant, "patience", lambda: 0.2)
    site.hooks.recover.side_effect = OSError("unplugged")
    eventually(lambda: "unplugged" in state.outage)
    with pytest.raises(pactum.Aborted, match="files is down.*unplugged"), pactum.transaction():
        with pytest.raises(pactum.Aborted):
            site.files.add(("b", 1))

    monkeypatch.undo()
    site.hooks.recover.side_effect = None
    eventually(lambda: not state.outage)
    site.sell("c")


def test_a_store_that_is_wiped_and_labelled_anew_during_a_commit_does_not_acknowledge(tmp_path: Path) -> None:
    hooks, (old, new) = Mock(wraps=Folder(tmp_path)), sorted(new_label() for _ in range(2))
    hooks.recover.side_effect = [[old, id_of(NAME)], [new]]
    store = pactum.Store("files", hooks)._new_resource()

    with pytest.raises(HookError, match="lost its data"):
        store.commit(NAME, types.Evidence(anchor=old), True)


def test_only_the_store_with_the_label_acknowledges_a_branch_that_is_gone(tmp_path: Path) -> None:
    hooks, (first, second, lost, foreign) = Mock(wraps=Folder(tmp_path)), sorted(new_label() for _ in range(4))
    for label in (second, first):
        hooks.prepare(label, [])
    hooks.commit.side_effect = hooks.abort.side_effect = KeyError
    store = pactum.Store("files", hooks, replaces=lost)._new_resource()
    found = store.registration()
    assert (found.identity, found.replaces, found.settings) == (first, [lost, second], {"commits": "oldest-first"})

    assert store.commit(NAME, types.Evidence(anchor=second), False) == types.BRANCH_OUTCOME_COMMITTED
    assert store.commit(NAME, types.Evidence(anchor=lost), False) == types.BRANCH_OUTCOME_HEURISTIC_HAZARD
    for own in (False, True):
        with pytest.raises(HookError, match=f"another store.*{foreign}"):
            store.commit(NAME, types.Evidence(anchor=foreign), own)
    assert store.abort(NAME, None) == types.BRANCH_OUTCOME_ABORTED

    evidence = store.prepare(NAME, [("a", 1)], second)
    assert evidence == types.Evidence(execution="store", anchor=first)
    with pytest.raises(HookError, match="KeyError"):
        store.abort(NAME, evidence)

    (finding,) = examine_store(store, "pactum:my-log:", p.Examine(limit=9)).findings
    assert (finding.branch, finding.presence, finding.evidence) == (11, p.BRANCH_PRESENCE_PREPARED, evidence)
    assert not examine_store(store, "pactum:my:", p.Examine(limit=9)).findings
    store.close()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("effect", "message"), [(list, "does not list pactum_store_"), (OSError("off"), "OSError: off")]
)
async def test_an_unfit_store_is_refused(
    is_async: bool, effect: Any, message: str, coordinator: Coordinator, tmp_path: Path
) -> None:
    hooks = Mock(wraps=Folder(tmp_path))
    hooks.recover.side_effect = effect

    with pytest.raises(pactum.Refused, match=message):
        async with pactum.connect(coordinator.url, databases=[pactum.Store("f", Async(hooks) if is_async else hooks)]):
            pass


def test_wrong_hooks_are_refused(coordinator: Coordinator) -> None:
    async def make() -> Async:
        return Async(Mock())

    wrong: dict[str, Any] = {
        "not its class": Folder,
        "lacks abort": Mock(abort=None),
        "all hooks or none": Mock(recover=make),
        "returned an awaitable": Mock(recover=lambda: make()),
        "str or bytes": Mock(recover=lambda: [("row",)]),
        "connect in your event loop": asyncio.run(make()),
    }
    for message, hooks in wrong.items():
        with pytest.raises(pactum.Refused, match=message):
            pactum.connect(coordinator.url, databases=[pactum.Store("files", hooks)])


async def test_async_hooks_run_on_the_loop_which_nothing_blocks(own_coordinator: Coordinator, tmp_path: Path) -> None:
    hooks = Mock(wraps=Folder(tmp_path))

    files = pactum.Store("files", Async(hooks))
    with pactum.connect(own_coordinator.url, databases=[files]) as connection:
        changes = [("a", number) for number in range(9)]
        async with pactum.transaction():
            await asyncio.gather(*map(files.add_async, changes))
        await pactum.catch_up_async(files)
        assert (hooks.prepare.call_args.args[1], hooks.read("a")) == (changes, 8)
        assert await asyncio.to_thread(connection.wait_for_recovery)

        for blocking in (connection.wait_for_recovery, lambda: pactum.catch_up(files), lambda: files.add(("b", 1))):
            with pytest.raises(pactum.Refused, match="would block the event loop"):
                blocking()
        with pytest.raises(pactum.Refused, match="would block the event loop"), pactum.transaction():
            await files.add_async(("b", 1))


async def test_a_blocking_close_leaves_its_branch_to_the_next_start(
    own_coordinator: Coordinator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, is_committing = Folder(tmp_path), asyncio.Event()
    monkeypatch.setattr("pactum._participant.FINISH_WAIT", 10 * PATIENCE)

    class Hanging(Async):
        async def commit(self, id: str) -> None:
            is_committing.set()
            await asyncio.Event().wait()

    async def write(files: pactum.Store[Change]) -> None:
        async with pactum.Pactum([own_coordinator.url]) as caller, caller.transaction() as tx:
            with call(tx) as called:
                await files.add_async(("a", 1), called)

    files = pactum.Store("files", Hanging(folder))
    with pactum.connect(own_coordinator.url, databases=[files]):
        writing = asyncio.create_task(write(files))
        await asyncio.wait_for(is_committing.wait(), PATIENCE)
    assert folder.branches()

    async with pactum.connect(own_coordinator.url, databases=[pactum.Store("files", Async(folder))]) as connection:
        assert await asyncio.to_thread(connection.wait_for_recovery, PATIENCE)
        assert folder.read("a") == 1
        await writing


def test_two_stores_cannot_save_their_ids_in_one_place(site: Site, own_coordinator: Coordinator) -> None:
    with pytest.raises(pactum.Refused, match="the same place as the store files"):
        pactum.Pactum([own_coordinator.url], databases=[pactum.Store("invoices", site.folder)])
    site.sell("a")


def test_a_store_that_cannot_save_an_overrule_keeps_the_branch_and_names_the_cure(tmp_path: Path) -> None:
    hooks = Folder(tmp_path)
    store = pactum.Store("files", hooks)._new_resource()
    vote = store.prepare(NAME, [("a", 1)], store.registration().identity)
    disk_is_full = patch.object(Path, "mkdir", side_effect=OSError("no space left"))
    with disk_is_full, pytest.raises(HookError, match=r"cannot save the overrule: .*no space left.*pactum tx unblock"):
        store.overrule(NAME, vote, commit=False)
    assert hooks.branches() == [id_of(NAME)]


def test_a_branch_that_an_operator_has_rolled_back_never_counts_as_committed(tmp_path: Path) -> None:
    store, successor = (pactum.Store("files", Folder(tmp_path))._new_resource() for _ in range(2))
    vote = store.prepare(NAME, [("a", 1)], store.registration().identity)
    assert store.overrule(NAME, vote, commit=False) and not store.overrule(NAME, vote, commit=True)
    assert successor.commit(NAME, vote, False) == types.BRANCH_OUTCOME_HEURISTIC_HAZARD
    assert (Folder(tmp_path).read("a"), Folder(tmp_path).branches()) == (None, [])
