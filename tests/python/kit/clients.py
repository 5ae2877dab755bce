"""Runs functions in parallel threads, to make load. An exception in such a thread is raised again in the test."""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .waiting import until


def side_by_side[T](threads: int, work: Callable[..., T], *arguments: Iterable[Any]) -> list[T]:
    """Works like `map`, but makes up to `threads` calls at the same time. Returns when all calls have ended."""
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, *arguments))


class Clients:
    """During a `with` block, calls each of the functions `clients` again and again, each in a thread of its own.

    Each call follows a pause of `pause` seconds. A function that raises an exception is not called again.
    """

    def __init__(self, *clients: Callable[[], object], pause: float = 0) -> None:
        self._clients, self._pause, self._is_over = clients, pause, threading.Event()

    def __enter__(self) -> Clients:
        self._threads = ThreadPoolExecutor(len(self._clients))
        self._running = [self._threads.submit(self._repeat, client) for client in self._clients]
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._threads.shutdown()
        self.check()

    def check(self) -> None:
        """Raises the exception of a client that has failed."""
        for client in self._running:
            if client.done():
                client.result()

    def wait_for_more(self, done: Callable[[], int], more: int) -> None:
        """Waits until the count that `done` returns has grown by `more`. Fails at once if a client fails."""
        enough = done() + more

        def look() -> int:
            self.check()
            return done()

        until(f"the clients have reached {enough}", look, lambda count: count >= enough, pause_max=0.1)

    def _repeat(self, client: Callable[[], object]) -> None:
        while not self._is_over.wait(self._pause):
            client()
