"""Runs each helper through the hazards around a commit, and compares the rows of both databases.

Arguments: the command `pactum`, and the folder with the built examples. All programs use sslmode=require.
After each scenario, no other rows may exist, and the program must be able to commit.
"""

import re
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

from gateway_clients_stage import DATABASES, PROGRAMS, Program, Refused, Stage, value
from gateway_stage import processes, report, say

#: These extend a savepoint to all databases. The others fail if a rollback would undo only a part.
COPYING = ("sqlalchemy", "rails", "laravel")
WITH_HOOKS = (*COPYING, "spring", "knex")
WITH_SAVEPOINTS = (*COPYING, "gorm", "knex")
READ_ONLY = "25006|read-only|ReadOnly"
LOCK = "UPDATE locks SET n = 0"

SCENARIOS: list[tuple[str, tuple[str, ...], Callable[[Program], None]]] = []


def scenario(*frameworks: str) -> Callable[[Callable[..., None]], None]:
    """Adds a scenario for these frameworks, or for all. One with the parameter `db` runs for each database."""

    def add(run: Callable[..., None]) -> None:
        name = run.__name__.replace("_", " ")
        if "db" in run.__annotations__:
            SCENARIOS.extend((f"{name} ({db})", frameworks, partial(run, db=db)) for db in DATABASES)
        else:
            SCENARIOS.append((name, frameworks, run))

    return add


@contextmanager
def fails(pattern: str = "") -> Iterator[None]:
    """Expects an error, and swallows it."""
    try:
        yield
    except Refused as error:
        assert re.search(pattern, str(error)), f"expected {pattern}, found {error}"
    else:
        raise AssertionError(f"expected an error {pattern}")


@contextmanager
def cannot_commit(app: Program) -> Iterator[None]:
    """Writes to both databases. The block must reach its end, and the helper must fail there."""
    has_ended = False
    with fails(), app.both():
        app.write(1)
        yield
        has_ended = True
    assert has_ended, app.answer


def call_service(app: Program, n: int, conflict: bool = False) -> str:
    """Plays a service, and returns its header pactum-enlisted. For a 409 it rolls back."""
    with app.stage.connect("stock") as service:
        branch = str(value(service, "SELECT pactum.join(%s)", app("context")))
        service.execute("INSERT INTO notes (n) VALUES (%s)", [n])
        if conflict:
            service.rollback()
    return "" if conflict else branch


def commit(app: Program) -> None:
    with app.both():
        app.write(9)
    app.expect([9], [9])


@scenario()
def inner_transaction_commits(app: Program, db: str) -> None:
    with app.both(), app.inner(db):
        app.write(1)
    app.expect([1], [1])


@scenario()
def inner_rollback_covers_both_or_fails(app: Program, db: str) -> None:
    with nullcontext() if app.name in COPYING else fails("savepoint|rollback-only"), app.both():
        app.write(1)
        with fails("raised"), app.inner(db, "raise"):
            app.write(2)
            for each in DATABASES:
                app(f"sql {each} INSERT INTO notes (n) VALUES (3)")
        app.write(4)
    if app.name in COPYING:
        app.expect([1, 4], [1, 4])


@scenario(*WITH_SAVEPOINTS)
def savepoints_in_both_databases(app: Program) -> None:
    with app.both():
        with fails("raised"), app.inner("orders"), app.inner("stock", "raise"):
            app.write(1)
        app.write(2)
    app.expect([2], [2])


@scenario(*WITH_SAVEPOINTS)
def savepoint_recovers_from_an_error(app: Program, db: str) -> None:
    with app.both():
        app.write(1)
        with fails("by zero"), app.inner(db):
            app(f"sql {db} SELECT 1 / 0")
    app.expect([1], [1])


@scenario(*COPYING)
def savepoint_recovers_from_an_error_in_any_database(app: Program, db: str) -> None:
    for failing in DATABASES:
        with app.both(), app.inner(failing):
            app.write(1)
            with fails("notes_n_check"), app.inner(db):
                app.write(2)
                app(f"write {failing} -1")
        app.expect([1], [1])


@scenario()
def error_swallowed_inside_an_inner_transaction(app: Program, db: str) -> None:
    for failing in DATABASES:
        with suppress(Refused), app.both(), suppress(Refused), app.inner(db):
            app.write(1)
            with fails("by zero"):
                app(f"sql {failing} UPDATE locks SET n = 1 / 0")
        app.expect([], [])


@scenario("spring")
def savepoint_is_refused(app: Program, db: str) -> None:
    with fails("savepoint"), app.both(), app.block(f"savepoint {db}"):
        app.write(1)


@scenario("spring", "gorm")
def join_inside_an_inner_rollback(app: Program) -> None:
    with fails("savepoint|rollback-only"), app.block("atomic"), fails("raised"), app.inner("orders", "raise"):
        with app.block("join"):
            app.write(1)


@scenario("spring", "gorm")
def swallowed_join_that_wrote_to_both(app: Program) -> None:
    with fails("join"), app.block("atomic"), fails("raised"), app.block("join", "raise"):
        app.write(1)


@scenario("gorm")
def second_join_after_a_failed_one(app: Program) -> None:
    with app.block("atomic"):
        with fails("raised"), app.block("join", "raise"):
            app("write stock 1")
        with app.block("join"):
            app.write(2)
    app.expect([2], [2])


@scenario("spring", "gorm")
def forgotten_join(app: Program) -> None:
    with fails(f"{READ_ONLY}|outside of join"), app.block("atomic"):
        app.write(1)


@scenario("rails")
def silent_rollback_and_jump(app: Program) -> None:
    with app.both(end="cancel"):
        app.write(1)
    with fails("throw"), app.both(end="jump"):
        app.write(2)
    with app.both():
        app.write(3)
        with app.inner("orders", "cancel"):
            app.write(4)
    app.expect([3], [3])


@scenario()
def rollback_by_hand(app: Program, db: str) -> None:
    with cannot_commit(app):
        app(f"rollback {db}")


def write_again(app: Program) -> None:
    for db in DATABASES * 2:
        with suppress(Refused):
            app(f"write {db} 5")


@scenario()
def swallowed_timeout(app: Program, db: str) -> None:
    app.stage.balancer.switch(app.stage.impatient)
    with cannot_commit(app):
        with fails("abort"), app.inner(db):
            app(f"sql {db} DO 'BEGIN PERFORM pg_sleep(60); END'")
    commit(app)
    app.stage.balancer.switch(*app.stage.pair)


@scenario()
def swallowed_deadlock(app: Program, db: str) -> None:
    (other,) = set(DATABASES) - {db}
    for writes_again in (False, True):
        # The rival is older, so the program's transaction is the victim.
        with closing(app.stage.connect(db)) as root, closing(app.stage.connect(other)) as branch:
            value(branch, "SELECT pactum.join(%s)", value(root, "SELECT pactum.begin()"))
            root.execute(LOCK)
            with ThreadPoolExecutor() as threads, cannot_commit(app):
                app(f"sql {other} {LOCK}")
                rival = threads.submit(branch.execute, LOCK)
                with fails("deadlock"), app.inner(db):
                    app(f"sql {db} {LOCK}")
                if writes_again:
                    write_again(app)
            rival.result()


@scenario()
def helper_inside_itself(app: Program) -> None:
    with app.both():
        app.write(1)
        for command in ("atomic", f"accept {app('context')}"):
            with fails("inside another transaction"):
                app(command)
    app.expect([1], [1])


@scenario()
def helper_inside_a_transaction(app: Program, db: str) -> None:
    with app.block(f"transaction {db}"), fails("inside another transaction"):
        app("atomic")


@scenario(*WITH_HOOKS)
def hook_runs_after_the_commit(app: Program, db: str) -> None:
    with app.both():
        app(f"hook {db}")
        with app.inner(db):
            app.write(1)
        assert app("hooks") == "0"
    assert app("hooks") == "1"
    app.expect([1], [1])


@scenario(*WITH_HOOKS)
def no_hook_runs_after_a_failed_commit(app: Program, db: str) -> None:
    with fails("notes_n_key"), app.both():
        app.write(1)
        app("hook orders")
        app("hook stock")
        app(f"write {db} 1")
    commit(app)
    assert app("hooks") == "0"


@scenario("rails", "laravel")
def no_hook_runs_after_an_inner_rollback(app: Program, db: str) -> None:
    with app.both(), fails("raised"), app.inner(db, "raise"):
        app("hook orders")
        app("hook stock")
    assert app("hooks") == "0"


@scenario(*WITH_HOOKS)
def hook_in_a_called_service(app: Program, db: str) -> None:
    with app.stage.connect("orders") as root:
        with fails("after-commit hooks"), app.both(f"accept {value(root, 'SELECT pactum.begin()')}"):
            app.write(1)
            app(f"hook {db}")
    commit(app)
    assert app("hooks") == "0"


@scenario()
def write_outside_a_branch(app: Program, db: str) -> None:
    with fails(READ_ONLY):
        app(f"outside {db} 1")
    if app.name not in ("rails", "laravel"):
        with fails(READ_ONLY), app.both():
            app.write(1)
            app(f"outside {db} 2")


@scenario()
def write_after_a_lost_connection(app: Program, db: str) -> None:
    with cannot_commit(app):
        with fails(), app.inner(db):
            app.stage.balancer.switch(*app.stage.pair)
            app(f"sql {db} {LOCK}")
        write_again(app)


@scenario()
def caller_falls_back_after_a_409(app: Program) -> None:
    with app.both():
        app.write(1)
        call_service(app, 2, conflict=True)
        app(f"include {call_service(app, 3)}")
    app.expect([1], [1, 3])


@scenario()
def caller_forgets_or_lacks_the_header(app: Program) -> None:
    with fails("abort"), app.both():
        app.write(1)
        call_service(app, 2)
    with fails("not joined"), app.both(), fails("not joined"):
        app.write(1)
        app("include")


@scenario()
def call_inside_an_inner_rollback(app: Program, db: str) -> None:
    with fails("savepoint|rollback-only"), app.both():
        app.write(1)
        with fails("raised"), app.inner(db, "raise"):
            app(f"include {call_service(app, 2)}")


@scenario()
def service_answers_409_and_then_calls_a_third(app: Program) -> None:
    with app.stage.connect("orders") as root:
        accept = f"accept {value(root, 'SELECT pactum.begin()')}"
        with fails("raised"), app.both(accept, "raise"):
            app.write(1)
        with app.both(accept):
            app.write(2)
            app(f"include {call_service(app, 3)}")
        value(root, "SELECT pactum.include(%s)", app.answer)
    app.expect([2], [2, 3])


@scenario()
def service_aborts_with_its_caller(app: Program) -> None:
    with app.stage.connect("orders") as root:
        with app.both(f"accept {value(root, 'SELECT pactum.begin()')}"):
            app.write(1)
        value(root, "SELECT pactum.include(%s)", app.answer)
        root.rollback()


@scenario()
def service_refuses_a_bad_context(app: Program) -> None:
    for command in ("accept", "accept it's-wrong"):
        with fails("context|pactum.join"):
            app(command)


@scenario()
def restart_of_each_gateway(app: Program) -> None:
    stage, committed, failures, connections = app.stage, list[int](), list[str](), 0

    def request() -> None:
        n = len(committed) + len(failures) + 1
        try:
            with app.both():
                app.write(n)
            committed.append(n)
        except Refused as error:
            failures.append(str(error))
        time.sleep(0.02)

    for place, port in enumerate(stage.pair):
        request()
        connections += list(stage.balancer.clients.values()).count(port)
        # Another client keeps a transaction open for 3 s.
        with stage.connect("orders", place) as slow:
            value(slow, "SELECT pactum.begin()")
            stage.gateways[port].terminate()
            until = time.monotonic() + 3
            while time.monotonic() < until:
                request()
        while stage.gateways[port].poll() is None:
            assert time.monotonic() < until + 60, "the gateway does not stop"
            request()
        stage.balancer.targets = [stage.pair[1 - place]]
        stage.pair[place] = stage.start_gateway()
        stage.balancer.targets = list(stage.pair)
    request()
    say(f"{app.name}: {len(committed)} commits and {len(failures)} failures on {connections} connections")
    app.expect(committed, committed)
    assert connections and not failures, set(failures)


def check(command: str, built: Path) -> int:
    stage, passed, failed = Stage(command), 0, []
    for folder in filter(Path.exists, (built / "present" / name for name in PROGRAMS)):
        app = Program(stage, folder)
        for name, frameworks, run in SCENARIOS:
            if frameworks and app.name not in frameworks:
                continue
            try:
                run(app)
                app.expect([], [])
                commit(app)
                say(f"{app.name}: {name}: ok")
                passed += 1
            except Exception:
                failed.append(f"{app.name}: {name}")
                say(f"{failed[-1]}: FAILED\n{traceback.format_exc()}")
                processes.stop(app.process)
                stage.take_rows()
                app = Program(stage, folder)
        processes.stop(app.process)
    if failed:
        sys.exit("\n".join(["These scenarios have failed:", *failed]))
    return passed


if __name__ == "__main__":
    report(check)
