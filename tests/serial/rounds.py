"""Runs the rounds of the serializability test at one site.

A *site* is one test setup: three databases, and services that use them through an SDK. A *program* is one random
transaction. In a *round*, six programs run at the same time, and their results are checked. Each round has its own
random seed and its own rows.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

from kit import LIMIT, cleanup, request, side_by_side, until
from kit.runs import emptied

from .checker import violations
from .programs import Lock, draw_locks, draw_program
from .sites import Service, Site
from .steps import Step, Writer, show

AT_ONCE = 6

#: The names of the sites (test setups) in which Pactum can detect every deadlock. Only there do some rounds take locks
#: in conflicting orders, to cause deadlocks on purpose.
WITH_DEADLOCKS = ("sqlx", "handles", "drivers", "embedded")


@dataclass(frozen=True)
class Run:
    site: str
    seeds: range
    #: Whether the programs may use the SDK in ways that it refuses. If so, each round runs six copies of one program.
    is_daring: bool
    has_waiting_rule: bool
    logs: Path


@dataclass(frozen=True)
class Round:
    seed: int
    committed: int
    #: The errors of the programs, not counting those that abort on purpose.
    failures: list[str]
    is_serial: bool
    story: str


def perform(run: Run) -> list[Round]:
    home = emptied(run.logs / run.site)
    with cleanup:
        site = Site(run.site, run.has_waiting_rule, home)
        rounds = [_play(site, seed, 100 * place, run.is_daring) for place, seed in enumerate(run.seeds)]

    (home / "rounds.txt").write_text("\n".join(each.story for each in rounds))
    delayed = {name: delay.commits for name, delay in site.delays.items()}
    assert len(rounds) < 5 or all(delayed.values()), f"a proxy of {run.site} has delayed no commit: {delayed}"
    return rounds


def _play(site: Site, seed: int, first_id: int, is_daring: bool) -> Round:
    dice = Random(f"{site.name} {seed}")
    locks = draw_locks(dice, first_id, site.mariadb)
    items = [item for lock in locks for item in lock.items]
    for name, key in [(lock.database, lock.id) for lock in locks] + [(item.database, item.id) for item in items]:
        site.databases[name].sql(f"INSERT INTO counters VALUES ({key}, 0)")

    drawn = _draw(dice, site, locks, is_daring)
    answers = side_by_side(AT_ONCE, lambda each: _send(each[0].front, each[1]), drawn)
    until("no branch is prepared", lambda: not any(database.prepared() for database in site.databases.values()))

    committed, failures, stories = [], [], dict[str, list[str]]()
    for (writer, steps), answer in zip(drawn, answers, strict=True):
        program, front = writer.program, writer.front
        if isinstance(answer, list):
            committed.append((program, answer))
        elif answer != "the program gives up":
            failures.append(answer)
        text = "\n".join([f"  at port {front.port} with {front.drivers}:", *show(steps, "    ")])
        stories.setdefault(text, []).append(f"    => {answer}")

    query = "SELECT value FROM {0.table} WHERE id = {0.id} ORDER BY value"
    rows = {item: site.databases[item.database].sql(query.format(item)) for item in items}
    wrong = list(violations(committed, rows))
    lines = [f"{site.name}, seed {seed}:", *(f"  wrong: {line}" for line in wrong)]
    lines += [line for text, results in stories.items() for line in (text, *results)]
    return Round(seed, len(committed), failures, not wrong, "\n".join(lines))


def _draw(dice: Random, site: Site, locks: Sequence[Lock], is_daring: bool) -> list[tuple[Writer, list[Step]]]:
    may_deadlock = site.name in WITH_DEADLOCKS and dice.random() < 0.1
    drawn = []
    for _ in range(1 if is_daring else AT_ONCE):
        program = draw_program(dice, dice.sample(locks, len(locks)) if may_deadlock else locks, site.mariadb)
        writer = Writer(dice, site, program, is_daring=is_daring)
        drawn.append((writer, writer.write()))
    return drawn * AT_ONCE if is_daring else drawn


def _send(front: Service, steps: list[Step]) -> list[int] | str:
    """Sends a program to the service `front`. Returns the values that the program has read, or its error message."""
    response = request(front.port, "/atomic", "POST", {"steps": steps, "values": []}, timeout=5 * LIMIT)
    assert response.status, response.text
    return list(json.loads(response.text)) if response.status == 200 else response.text
