"""The rule: within a minute, `pactum check` is not OK if sales keep failing, and does not page if all succeed.

A page is always allowed if something is in doubt or at risk. This module knows nothing about the cause.
"""

import threading
import time
from dataclasses import dataclass

import psycopg
from kit.programs import Program
from traffic.load import Kind, Load, Request
from traffic.sites import Site

MINUTE = 60
SALE = Kind("sale", "atomic", "write-orders,write-stock")
PAGE = Kind("page", "atomic", "read-orders,read-stock")
OK, CRITICAL = 0, 2

#: The database refuses a sale with a number from here on, with an error code of the shop's own.
SOLD_OUT = 1_000_000
REFUSE_SOLD_OUT = f"""
    CREATE FUNCTION sold_out() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN RAISE 'sold out' USING ERRCODE = 'SO001'; END$$;
    CREATE TRIGGER sold_out BEFORE INSERT ON sales FOR EACH ROW WHEN (new.number >= {SOLD_OUT})
        EXECUTE FUNCTION sold_out()"""

_IS_SAFE = b"""SELECT current_setting('fsync')::bool
    AND NOT EXISTS (SELECT FROM pg_prepared_xacts WHERE prepared < now() - interval '5 s')"""


@dataclass(frozen=True)
class Habits:
    """The seconds between two sales, two checks, two requests for what is sold out, and two pages that only read."""

    sale: int = 1
    check: int = 15
    sold_out: int | None = None
    page: int | None = None


HABITS = {
    "usual": Habits(),
    "pages": Habits(page=2),
    "rare-checks": Habits(check=40),
    "sold-out": Habits(sale=20, sold_out=2),
}


def watch(site: Site, load: Load, habits: Habits, must_page: bool) -> str:
    """Sells for a minute. Returns what has happened, or raises if the rule is broken.

    With `must_page`, a warning is not enough if all sales fail.
    """
    nodes = [copy for copies in site.copies.values() for copy in copies if isinstance(copy, Program)]
    sales: dict[int, Request] = {}
    for second in range(MINUTE):
        if second % habits.sale == 0:
            sales[second] = load.add(SALE, time.monotonic())
            threading.Thread(target=load.send, args=[sales[second]], daemon=True).start()
        if habits.sold_out and second % habits.sold_out == 1:
            threading.Thread(target=load.send, args=[Request(SOLD_OUT, SALE, time.monotonic())], daemon=True).start()
        if habits.page and second % habits.page == 0:
            threading.Thread(target=load.send, args=[Request(0, PAGE, time.monotonic())], daemon=True).start()
        if (MINUTE - second) % habits.check == 0:
            for node in nodes:
                threading.Thread(target=node.attempt, args=["check"], daemon=True).start()
        time.sleep(1)

    # A sale without an answer counts as failed, so the last ones are left out.
    judged = [sale for second, sale in sales.items() if MINUTE // 2 <= second < MINUTE - 5]
    failed = [sale for sale in judged if sale.has_failed]
    answers = [node.attempt("check") for node in nodes]
    pages = [answer.code == CRITICAL for answer in answers]
    summary = f"{len(failed)} of {len(judged)} sales failed, checks exit with {[answer.code for answer in answers]}"

    if failed == judged:
        is_told = all(pages) if must_page else all(answer.code != OK for answer in answers)
        assert is_told, f"{summary}: {failed[0].text}: {answers}"
    elif not failed and all(map(_is_safe, site.urls.values())):
        assert not any(pages), f"{summary}: {answers}"
    return summary


def _is_safe(url: str) -> bool:
    """Whether a restarted process could log in, commits are durable, and nothing is in doubt."""
    try:
        with psycopg.connect(url, connect_timeout=5) as connection:
            return connection.execute(_IS_SAFE).fetchone() == (True,)
    except psycopg.OperationalError:
        return False
