"""Reads what released versions have stored. tests/compat/README.md describes the samples, which Rust reads too."""

import re
import shutil
from pathlib import Path

from stores import Folder
from support import Coordinator, Database, connected, eventually

import pactum
from pactum._store_ids import Contents
from pactum.v1 import types_pb2 as types

SAMPLES = Path(__file__).parents[3] / "tests/compat"
LABEL = "pactum_store_01a2d36ffad7702f8f55e2075e322175"
LAMP = "pactum:0e3529e33cff:01a2d36ff2ec703da701e54733b5adc4:01a2d36ffd2f748eafeae22a1649ab6a:b23e83373e1ffb2a"


def test_a_store_keeps_its_label_and_finishes_its_commits(tmp_path: Path) -> None:
    committed: set[str] = set()

    class Shelf(Folder):
        def commit(self, id: str) -> None:
            super().commit(id)
            committed.add(id)

    sample = shutil.copytree(SAMPLES / "0.4.0/store", tmp_path / "sample")
    shelf = Shelf(tmp_path / "shelf")
    for id in (sample / "ids.txt").read_text().split():
        shelf.prepare(id, [] if id == LABEL else [("lamp", 2)])
    assert Contents.of(shelf.recover()) == ([LABEL], [LAMP], set())

    store = pactum.Store("shelf", shelf)
    with Coordinator(sample) as coordinator, pactum.connect(coordinator.url, databases=[store]):
        # One of the two branches is gone. Its hook runs only if the evidence in the log names the store's label.
        eventually(lambda: len(committed) == 2)
    assert (shelf.read("lamp"), sorted(shelf.recover())) == (2, [LABEL, "pactum_store_shelf_owner"])


def test_a_store_keeps_its_name_and_an_operators_rollback(tmp_path: Path) -> None:
    shelf = Folder(tmp_path)
    for id in (SAMPLES / "0.5.0/store-ids.txt").read_text().split():
        shelf.prepare(id, [])
    assert Contents.of(shelf.recover()).owners() == {"shelf"}

    store = pactum.Store("shelf", shelf)._new_resource()
    vote = types.Evidence(execution="store", anchor="pactum_store_01a2e5c7a2dc72a09d604d546bb03ada")
    assert store.registration().identity == vote.anchor
    assert store.commit(LAMP, vote, False) == types.BRANCH_OUTCOME_HEURISTIC_HAZARD


def test_the_markers_of_the_first_version_are_read(coordinator: Coordinator) -> None:
    dump = (SAMPLES / "participant.sql").read_text()
    names = dict(re.findall(r"-- one branch (\w+): (\S+)", dump))
    database = Database("released")
    database.run(f"drop table ledger cascade; {dump}")

    with connected(coordinator, database.url, "released", one_phase=True) as released:
        assert released._markers.read(names["committed"]) is True
        assert released._markers.read(names["aborted"]) is False
