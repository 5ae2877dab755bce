"""`Store`, through which an application adds its own storage to transactions. docs/guides/stores.md has the rules."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ._context import Context, current, required
from ._failure import Failure
from ._postgres import _REPLACES_MAX, NAME
from ._store_hooks import HookCaller, StoreHooks, are_async, running_loop
from ._store_ids import LABEL
from ._store_resource import StoreResource
from ._threads import complete
from .errors import Refused

if TYPE_CHECKING:
    from ._participant import Participant


class Store[Change]:
    """A store of your own that takes part in transactions. Pass it to :func:`connect` among the ``databases``.

    ``name`` is the resource's name, which must be the same in all processes that use this storage.

    ``hooks`` is an object with the four methods of :class:`StoreHooks`, which you can test with
    :func:`pactum.testing.check_store`. Async hooks run on the event loop that calls :func:`connect`. If no loop is
    running then, they run on the loop that created this object.

    You promise that only these hooks commit or remove prepared changes. Pactum does not notice if somebody deletes them
    by hand.

    ``replaces`` lists the labels of earlier stores that are permanently lost. A label is the random id by which the SDK
    identifies a store. Commits that were unfinished in such a store are then reported with the outcome *hazard*, which
    means that nobody knows whether they were applied.
    """

    def __init__(self, name: str, hooks: StoreHooks[Change], *, replaces: Iterable[str] | str = ()) -> None:
        if not NAME.fullmatch(name):
            raise Refused("the first argument is no name of a store: use 1 to 64 of a-z, 0-9, '-', '_' and '.'")
        self._replaces = [replaces] if isinstance(replaces, str) else list(replaces)
        if len(self._replaces) > _REPLACES_MAX or not all(map(LABEL.fullmatch, self._replaces)):
            raise Refused(f"replaces takes up to {_REPLACES_MAX} labels: pactum_store_ and 32 hexadecimal digits")
        self.name = name
        self._hooks, self._is_async, self._loop = hooks, are_async(hooks), running_loop()
        self._resource: StoreResource | None = None

    def __repr__(self) -> str:
        return f"<pactum.Store {self.name}>"

    def add(self, change: Change, transaction: Context | None = None) -> None:
        """Adds a change to the transaction. If this call raises, the whole transaction aborts.

        The change stays in memory until the commit, so reads of the store do not show it. It is not copied, so do not
        alter it afterwards. ``transaction`` is only needed in threads that do not inherit the current one.
        """
        complete(self._add(change, transaction, in_loop=False))

    async def add_async(self, change: Change, transaction: Context | None = None) -> None:
        """:meth:`add` for asyncio."""
        await self._add(change, transaction, in_loop=True)

    async def _add(self, change: Change, transaction: Context | None, *, in_loop: bool) -> None:
        context = transaction or current()
        try:
            resource, participant = self._connected(blocks=not in_loop or (context is not None and context._blocks))
        except Refused as error:
            if context is not None:
                context._fail(Failure(str(error)))
            raise

        context = required(context)
        await participant.changes(resource, context).add(change, context, in_loop=in_loop)

    def _connected(self, *, blocks: bool) -> tuple[StoreResource, Participant]:
        """Returns the store's resource and participant, or raises if the store cannot be used now.

        `blocks` says that the caller will block its thread until a hook has run.
        """
        resource = self._resource
        if resource is None or (participant := resource._participant) is None:
            raise Refused(f"store {self.name} takes no part yet: pass it to pactum.connect(..., databases=[...])")
        if blocks and resource.hooks.needs_this_thread():
            raise Refused(
                f"this would block the event loop, which the hooks of store {self.name} need: use "
                "`async with pactum.transaction()`, `add_async` and `catch_up_async`"
            )
        return resource, participant

    def _new_resource(self) -> StoreResource:
        loop = (running_loop() or self._loop) if self._is_async else None
        if self._is_async and (loop is None or not loop.is_running()):
            raise Refused(
                f"store {self.name} has async hooks, so connect in your event loop: `async with pactum.connect(...)`"
            )
        self._resource = StoreResource(self.name, HookCaller(self._hooks, loop), self._replaces)
        return self._resource
