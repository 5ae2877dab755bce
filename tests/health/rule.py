"""The rule: within a minute, `pactum check` pages if sales keep failing, and does not page if all succeed.

A page is always allowed if something is in doubt or at risk. This module knows nothing about the cause.
"""

import threading
import time

import psycopg
from kit.programs import Program
from traffic.load import Kind, Load, Request
from traffic.sites import Site

MINUTE = 60
SALE = Kind("sale", "atomic", "write-orders,write-stock")
CRITICAL = 2

_IS_SAFE = b"""SELECT current_setting('fsync')::bool
    AND NOT EXISTS (SELECT FROM pg_prepared_xacts WHERE prepared < now() - interval '5 s')"""


def watch(site: Site, load: Load) -> str:
    """Sells once a second for a minute. Returns what has happened, or raises if the rule is broken."""
    nodes = [copy for copies in site.copies.values() for copy in copies if isinstance(copy, Program)]
    sales: list[Request] = []
    for second in range(MINUTE):
        sales.append(load.add(SALE, time.monotonic()))
        threading.Thread(target=load.send, args=[sales[-1]], daemon=True).start()
        if second % 15 == 5:
            for node in nodes:
                threading.Thread(target=node.attempt, args=["check"], daemon=True).start()
        time.sleep(1)

    # A sale without an answer counts as failed, so the last ones are left out.
    judged = sales[MINUTE // 2 : -5]
    failed = [sale for sale in judged if sale.has_failed]
    answers = [node.attempt("check") for node in nodes]
    pages = [answer.code == CRITICAL for answer in answers]
    summary = f"{len(failed)} of {len(judged)} sales failed, {sum(pages)} of {len(pages)} checks page"

    if failed == judged:
        assert all(pages), f"{summary}: {failed[0].text}: {answers}"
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
