"""Makes branches commit late. Its methods take the gateway's names of databases, such as `orders`, not aliases.

All gateways of the tests reach the server through one proxy, since any of them may finish a branch.
"""

from contextlib import ExitStack, contextmanager
from functools import cached_property
from unittest import mock

from django.db import connections
from kit import ENVIRONMENT, LateCommits

#: For each of Django's aliases, the database's name at the gateway.
NAMES = {"default": "orders", "stock": "stock", "third": "third"}


class Stalls(LateCommits):
    """Delays or holds commits, and has the tests' gateways. Each gateway starts when a test first asks for its port."""

    def __init__(self, shop):
        super().__init__(shop.proxy, NAMES.values())
        self._shop = shop

    @cached_property
    def port(self):
        """The port of the gateway that connections use by default."""
        return self._start_gateway(finished_bound="1min")

    @cached_property
    def second_port(self):
        return self._start_gateway(finished_bound="1min")

    @cached_property
    def impatient_port(self):
        return self._start_gateway(finished_bound="200ms", TEST_TIMERS="sdk::CATCH_UP=300ms")

    @contextmanager
    def impatient(self):
        """Closes this thread's connections. During the block, new ones lead to a gateway that soon stops waiting."""
        connections.close_all()
        with ExitStack() as stack:
            stack.callback(connections.close_all)
            for alias in NAMES:
                stack.enter_context(mock.patch.dict(connections.settings[alias]["GATEWAY"], port=self.impatient_port))
            yield

    def _start_gateway(self, finished_bound, **variables):
        options = "--set=timeout_default=5min", "--set=lease=1min", f"--set=finished_bound={finished_bound}"
        return self._shop.start_gateway(*options, databases=tuple(NAMES.values()), env=ENVIRONMENT | variables).port
