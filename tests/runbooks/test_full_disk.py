"""A real full disk under the log, a participant and a dump. Once it has room again, Pactum needs no operator."""

import contextlib
import mmap
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psycopg
from kit import ENVIRONMENT, LIMIT, binaries, cleanup, free_port, pactum, try_pactum, until

from .clients import Sale
from .disks import Disk
from .servers import Server
from .stage import Stage, repetition

NO_SPACE = "No space left on device"


def has_no_space(server: Server) -> bool:
    return NO_SPACE in server.printed()


class FullDisk(Stage):
    def setUp(self) -> None:
        self.disk = Disk()
        super().setUp()

    def test_under_a_log_in_sqlite(self) -> None:
        self.urls["log"] = f"sqlite:{self.disk.path}/log.db"
        peers = f"127.0.0.1:{free_port()}"
        self.start_one_gateway(f"--peer-listen={peers}")
        self.start_relay(f"--coordinator=http://{peers}")
        self.sell_through(lambda: "disk is full" in self.one.printed())
        # The answers must now come from the file.
        self.one.kill()
        self.start_gateways(f"--peer-listen={peers}")
        self.all_is_well()

    @repetition
    def test_under_the_tables_of_the_log(self) -> None:
        self.start_with_disk(self.log, "base")
        self.sell_through(lambda: "INSERT INTO pactum.decisions" in self.log.printed())
        self.assertTrue(has_no_space(self.log))
        self.all_is_well()

    @repetition
    def test_under_the_tables_of_a_participant(self) -> None:
        self.stock.sql("ALTER TABLE sales ADD padding char(1500) DEFAULT ''")
        self.start_with_disk(self.stock, "base")
        self.sell_through(lambda: has_no_space(self.stock))
        self.all_is_well()

    @repetition
    def test_under_the_wal_of_the_log(self) -> None:
        self.commit_without_room_for_wal(self.log)

    @repetition
    def test_under_the_wal_of_a_participant(self) -> None:
        self.commit_without_room_for_wal(self.stock)

    def test_under_a_dump(self) -> None:
        cleanup.enter_context(mock.patch.dict(ENVIRONMENT, PATH=f"{binaries()}:{ENVIRONMENT['PATH']}"))
        self.start_gateways()
        self.sell()
        earlier = self.disk.path / "monday"
        pactum("backup", "dump", f"--to={earlier}", *self.options())
        size = shutil.disk_usage(self.disk.path).used
        # The disk gets full in pg_dump, or at the manifest, which is written last.
        for room in (size // 2, size - mmap.PAGESIZE):
            self.disk.fill(but=room)
            folder = self.disk.path / "tuesday"
            answer = try_pactum("backup", "dump", f"--to={folder}", *self.options())
            self.assertNotEqual(answer.code, 0, answer.text)
            self.assertIn(NO_SPACE, answer.text)
            self.assertFalse((folder / "manifest.json").exists())
        self.sell()
        self.disk.free()
        pactum("backup", "dump", f"--to={folder}", *self.options())
        for whole in (earlier, folder):
            pactum("backup", "verify", f"--from={whole}")

    def start_with_disk(self, server: Server, directory: str) -> None:
        # Otherwise its own recovery would race with the test's restart.
        server.configure("restart_after_crash", "off")
        server.stop()
        self.disk.take(server.data / directory)
        server.start()
        self.start()

    def sell_through(self, has_failed: Callable[[], bool]) -> None:
        """Fills the disk, sells until a write has failed, and makes room. A COMMIT may wait for that."""

        def sell() -> None:
            with self.one.pooling():
                while not has_failed():
                    with contextlib.suppress(psycopg.errors.DiskFull):
                        self.sales.append(Sale(next(self._numbers), self.one, self.one))
                        self.sales[-1].commit()

        self.sell()
        self.disk.fill()
        selling = self.background().submit(sell)
        until("a write has failed", has_failed)
        self.disk.free()
        # A sale that began at that moment may have been refused.
        with contextlib.suppress(psycopg.Error):
            selling.result(LIMIT)
        self.sell()

    def commit_without_room_for_wal(self, server: Server) -> None:
        """PostgreSQL stops when it cannot write its WAL. That happens here while a branch is prepared."""
        self.start_with_disk(server, "pg_wal")
        self.sell()
        sale = self.begin()
        # This uses up the files that the server has made in advance.
        while server.sql("SELECT name FROM pg_ls_waldir() WHERE name > pg_walfile_name(pg_current_wal_insert_lsn())"):
            server.sql("SELECT pg_switch_wal(), pg_logical_emit_message(true, 'test', '')")
        self.disk.fill()
        with contextlib.suppress(psycopg.Error):
            server.sql("SELECT pg_switch_wal()")
        committing = self.background().submit(sale.commit)
        server.wait()
        self.assertTrue(has_no_space(server))
        self.disk.free()
        server.start()
        committing.result(LIMIT)
        self.all_is_well()

    def background(self) -> ThreadPoolExecutor:
        """After a failure, its work ends with the gateways."""
        pool = ThreadPoolExecutor()
        self.addCleanup(pool.shutdown, wait=False)
        return pool
