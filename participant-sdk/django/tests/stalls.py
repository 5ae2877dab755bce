"""Makes branches commit late. Databases have their names at the gateway: orders, stock and third.

All gateways of the tests reach the server through one proxy, since any of them may finish a branch.
"""

from contextlib import ExitStack, contextmanager
from functools import cached_property
from unittest import mock

from django.db import connections
from kit import ENVIRONMENT, LateCommits

#: The name at the gateway for each alias.
NAMES = {"default": "orders", "stock": "stock", "third": "third"}


class Stalls(LateCommits):
    """Also has the gateways, which start when they are first needed."""

    def __init__(self, shop):
        super().__init__(shop.proxy)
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
