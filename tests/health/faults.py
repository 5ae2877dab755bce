"""Faults of network, server, login and settings. Each lasts for a `with` block, and some are harmless."""

import contextlib
import time
from collections.abc import Callable, Iterator

from kit import Answer, until
from kit.programs import Program
from runbooks.servers import connect
from traffic.events import OtherPrograms, frozen, held_back
from traffic.sites import Site

#: Takes the site, and the name of one of its servers.
Fault = Callable[[Site, str], contextlib.AbstractContextManager[object]]

_END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'"


def _changed(change: str, undo: str, *, ends_sessions: bool = True) -> Fault:
    @contextlib.contextmanager
    def fault(site: Site, part: str) -> Iterator[None]:
        def run(statement: str) -> None:
            for each in statement, "SELECT pg_reload_conf()", *[_END_SESSIONS] * ends_sessions:
                site.servers[part].sql(each)

        run(change)
        yield
        run(undo)

    return fault


def _of_role(name: str, value: str) -> Fault:
    return _changed(f"ALTER ROLE shop SET {name} = '{value}'", f"ALTER ROLE shop RESET {name}")


def _of_server(name: str, value: str) -> Fault:
    return _changed(f"ALTER SYSTEM SET {name} = '{value}'", f"ALTER SYSTEM RESET {name}", ends_sessions=False)


@contextlib.contextmanager
def _crashed(site: Site, part: str) -> Iterator[None]:
    site.servers[part].crash()
    yield
    site.servers[part].start()


@contextlib.contextmanager
def _without_slots(site: Site, part: str) -> Iterator[None]:
    site.servers[part].restart(max_prepared_transactions=0)
    yield
    site.servers[part].restart(max_prepared_transactions=100)


@contextlib.contextmanager
def _full(site: Site, part: str) -> Iterator[None]:
    with OtherPrograms(site) as others:
        others.fill()
        yield


@contextlib.contextmanager
def _closed_port(site: Site, part: str) -> Iterator[None]:
    site.networks[part].targets = []
    yield
    site.networks[part].targets = [site.servers[part].port]


@contextlib.contextmanager
def _cut_once(site: Site, part: str) -> Iterator[None]:
    site.networks[part].cut()
    yield


@contextlib.contextmanager
def _cut_at_writes(site: Site, part: str) -> Iterator[None]:
    def cut(_: str, piece: bytes) -> None:
        if b"INSERT INTO sales" in piece:
            raise ConnectionResetError

    site.networks[part].before_request = cut
    yield
    site.networks[part].before_request = None


@contextlib.contextmanager
def _forgotten_lock(site: Site, part: str) -> Iterator[None]:
    with contextlib.closing(connect(site.servers[part].port)) as connection:
        connection.execute("BEGIN; LOCK pactum.notes" if part == "log" else "BEGIN; LOCK sales")
        yield


@contextlib.contextmanager
def _distant(site: Site, part: str) -> Iterator[None]:
    site.networks[part].before_answer = lambda *_: time.sleep(0.15)
    yield
    site.networks[part].before_answer = None


@contextlib.contextmanager
def _killed_worker(site: Site, part: str) -> Iterator[None]:
    site.copies["front"][0].kill()
    yield
    site.copies["front"][0].start()


@contextlib.contextmanager
def _drained(site: Site, part: str) -> Iterator[None]:
    def is_done(answer: Answer) -> bool:
        return answer.code == 0 or "NOTHING_TO_DO" in answer.stderr

    def tell_all(act: str) -> None:
        # A participant may have both coordinators, and the second then has nothing to do.
        nodes = [copy for copies in site.copies.values() for copy in copies if isinstance(copy, Program)]
        command = "participant", act, "stock" if part == "log" else part, "--reason=test", "--yes"
        # Just after a restart of the log, the command says to try again.
        until(act, lambda: [node.attempt(*command) for node in nodes], lambda answers: is_done(answers[0]))

    tell_all("drain")
    yield
    tell_all("resume")


@contextlib.contextmanager
def _rotated(site: Site, part: str) -> Iterator[None]:
    """Behind a gateway, the clients get a login that does not exist. Elsewhere, the password changes at the server."""
    if "gateway" not in site.copies:
        [secret] = site.servers[part].sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
        with _changed("ALTER ROLE shop PASSWORD 'new'", f"ALTER ROLE shop PASSWORD '{secret}'")(site, part):
            yield
        return

    def deploy(old: str, new: str) -> None:
        for copy in site.copies["front"]:
            copy.stop()
            copy.options["env"] = {name: value.replace(old, new) for name, value in copy.options["env"].items()}
            copy.start()

    deploy("://shop:", "://rotated:")
    yield
    deploy("://rotated:", "://shop:")


def _of_sales(change: str, undo: str) -> Fault:
    """Changes the shop's table. The log has none, so `stock` takes its place."""
    fault = _changed(change, undo, ends_sessions=False)
    return lambda site, part: fault(site, "stock" if part == "log" else part)


#: Each sale takes longer than its timeout, for as long as the table `slow` has a row.
_SLOW = """CREATE TABLE slow AS SELECT 1; GRANT SELECT ON slow TO shop;
    CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN WHILE EXISTS (TABLE public.slow) LOOP PERFORM pg_sleep(0.5); END LOOP; RETURN new; END';
    CREATE TRIGGER slow BEFORE INSERT ON sales FOR EACH ROW EXECUTE FUNCTION slow()"""

#: The application meets these faults in its own statements or logins, so a warning is enough.
OF_APPLICATION = {"rotated-login", "missing-table", "missing-partition", "wrong-path", "cut-at-writes"}

#: The faults of a pair begin in this order, and end in the opposite one. So those that need a working server for either
#: step stand first.
FAULTS: dict[str, Fault] = {
    "killed-worker": _killed_worker,
    "rotated-login": _rotated,
    "drained": _drained,
    "slow": _of_sales(_SLOW, "DELETE FROM slow"),
    "missing-partition": _of_sales(
        "ALTER TABLE sales ADD CONSTRAINT no CHECK (false)", "ALTER TABLE sales DROP CONSTRAINT no"
    ),
    "missing-table": _of_sales("ALTER TABLE sales RENAME TO gone", "ALTER TABLE gone RENAME TO sales"),
    "no-slots": _without_slots,
    "no-login": _changed("ALTER ROLE shop NOLOGIN", "ALTER ROLE shop LOGIN"),
    "expired": _changed("ALTER ROLE shop VALID UNTIL 'epoch'", "ALTER ROLE shop VALID UNTIL 'infinity'"),
    "limited": _changed("ALTER ROLE shop CONNECTION LIMIT 1", "ALTER ROLE shop CONNECTION LIMIT -1"),
    "read-only": _of_role("default_transaction_read_only", "on"),
    "wrong-path": _of_role("search_path", "nowhere"),
    "no-library": _of_role("session_preload_libraries", "missing"),
    "little-memory": _of_role("work_mem", "64kB"),
    "full": _full,
    "no-fsync": _of_server("fsync", "off"),
    "no-standby": _of_server("synchronous_standby_names", "missing"),
    "forgotten-lock": _forgotten_lock,
    "closed-port": _closed_port,
    "cut-once": _cut_once,
    "cut-at-writes": _cut_at_writes,
    "distant": _distant,
    "no-network": lambda site, part: held_back(site.networks[part]),
    "frozen": lambda site, part: frozen(site.servers[part]),
    "crashed": _crashed,
}
