"""Stalls a server or its network for less than the patience, during long jobs and migrations. None may fail."""

import time
from concurrent.futures import ThreadPoolExecutor

from kit.sql import open_connection

from .events import frozen, held_back
from .load import Kind, Load
from .shops import PAUSE
from .sites import Site

SECONDS = (1, 3, 7)


def stall(site: Site, load: Load, how: str, part: str) -> None:
    for seconds in SECONDS:
        with ThreadPoolExecutor() as threads:
            work = [threads.submit(_migrate, url, seconds) for url in site.client_urls.values()]
            # One job commits during the stall, and one after it.
            for length in (1 + seconds / 2, seconds + 2):
                job = Kind("job", "atomic", "write-orders,write-stock" + ",pause" * int(length / PAUSE))
                work.append(threads.submit(load.send, load.add(job, time.monotonic())))

            time.sleep(1)
            with frozen(site.servers[part]) if how == "pausing" else held_back(site.networks[part]):
                time.sleep(seconds)
            for each in work:
                each.result()
        load.wait_calm()


def _migrate(url: str, seconds: int) -> None:
    with open_connection(url) as connection, connection.transaction():
        connection.execute(f"CREATE TABLE added_{seconds} AS SELECT pg_sleep({seconds + 2})::text".encode())
