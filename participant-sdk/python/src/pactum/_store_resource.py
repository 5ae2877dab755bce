"""Prepares, commits and aborts the branches of a store, by calling the user's hooks.

A store keeps no evidence of finished branches, so a branch that it no longer lists counts as committed. That is safe
only in the store that prepared the branch, and another instance of the service may have a different disk. So each store
gets a random id, its *label*, and each vote names that label. A store confirms the commit of a branch that it does not
list only if it has the label of the vote.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._availability import Availability
from ._control import ANSWER_WAIT, HookError
from ._log import log
from ._postgres import _REPLACES_MAX, Prepared
from ._store_hooks import HookCaller
from ._store_ids import Contents, id_of, new_label, overruled_mark, owner_mark
from .errors import Refused
from .v1 import types_pb2 as types
from .v1.participants_pb2 import Registration

if TYPE_CHECKING:
    from ._participant import Participant

#: The execution id in every vote. Other resources need it to tell two runs of one branch apart. A store's branch is
#: prepared at most once, because preparing takes its changes out of memory, so a constant is enough.
_EXECUTION = "store"


class StoreResource:
    """The SDK's state for one store, which lasts until the program disconnects. All methods block their thread."""

    def __init__(self, name: str, hooks: HookCaller, replaces: Sequence[str]) -> None:
        self.name, self.hooks, self._replaces = name, hooks, replaces
        self._participant: Participant | None = None
        self._availability = Availability()
        #: The store's labels as `check` last read them. The first and oldest label identifies the store.
        self.labels: list[str] = []
        #: This lock is held during `check`, so that this process writes only one label to an empty store.
        self._checking = threading.Lock()
        #: When this process first saw each branch. This stands in for the branch's age, which a store does not report.
        self._seen: dict[str, float] = {}

    def forget(self) -> None:
        """Disconnects the store in a forked child process. The parent goes on committing and aborting its branches."""
        self._participant = None

    def close(self) -> None:
        self._participant = None
        self.hooks.close()

    def contents(self) -> Contents:
        contents, now = Contents.of(self.hooks.recover()), time.monotonic()
        self._seen = {name: self._seen.get(name, now) for name in contents.branches}
        return contents

    def check(self) -> None:
        """Reads the store's labels, and writes one if there is none.

        Raises `HookError` if the store is down, and `Refused` if it cannot take part.
        """
        with self._checking:
            contents = self.contents()
            labels = contents.labels or self._write_label()
            self._claim(contents)
            if self.labels and self.labels[0] not in labels:
                log.error("store %s has lost its label %s, and probably its data", self.name, self.labels[0])
            self.labels = labels

    def _mark(self, id: str) -> Contents:
        """Saves a mark, and lists the store again. Another instance may save the same mark, so only the list counts."""
        failure = HookError(f"`recover` does not list {id}, which was just prepared")
        try:
            self.hooks.call("prepare", id, [], seconds=ANSWER_WAIT)
        except HookError as error:
            failure = error
        if id not in (contents := self.contents()).marks:
            raise failure
        return contents

    def _claim(self, contents: Contents) -> None:
        """Makes sure that no other resource saves its ids here.

        An id does not name its resource, so after a crash each would commit the other's changes. Of two that start at
        once, at least one sees the other's mark.
        """
        owners = contents.owners() or self._mark(owner_mark(self.name)).owners()
        if other := min(owners - {self.name}, default=None):
            raise Refused(
                f"store {self.name} saves its ids in the same place as the store {other}, so they could commit each "
                f"other's changes: give each its own place. If {other} is no longer there, delete the entry "
                f"{owner_mark(other)}"
            )

    def _write_label(self) -> list[str]:
        label = new_label()
        try:
            self.hooks.call("prepare", label, [], seconds=ANSWER_WAIT)
        except HookError as error:
            raise Refused(f"store {self.name} cannot save its label, an id with no changes: {error}") from error
        if labels := self.contents().labels:
            return labels

        with contextlib.suppress(HookError):
            self.hooks.call("abort", label, seconds=ANSWER_WAIT)
        raise Refused(
            f"store {self.name} cannot take part: `recover` does not list {label}, which was just prepared. `prepare` "
            "must also save an id that has no changes, and `recover` must return each id unchanged"
        )

    def registration(self) -> Registration:
        self.check()
        # Register with the oldest label. Another instance of the service may have registered with a later label, so
        # declare that this registration replaces the later labels.
        label, *later = self.labels
        replaces = [*self._replaces, *later][:_REPLACES_MAX]
        return Registration(resource=self.name, identity=label, settings={"commits": "oldest-first"}, replaces=replaces)

    def prepare(self, name: str, changes: list[object], label: str) -> types.Evidence:
        """Prepares a branch. `label` is the label that the store had when the branch began."""
        labels = self.contents().labels
        if label not in labels:
            self.check()
            raise HookError(f"the store has lost its label {label}, so it was wiped or replaced")

        try:
            self.hooks.call("prepare", id_of(name), changes)
        except HookError:
            # Remove whatever was partly saved. If that fails too, the next scan for prepared branches finds it.
            with contextlib.suppress(HookError):
                self.hooks.call("abort", id_of(name))
            raise
        return types.Evidence(execution=_EXECUTION, anchor=labels[0])

    def commit(self, name: str, decided: types.Evidence, own: bool) -> types.BranchOutcome:
        """Commits a branch.

        The store is listed first even if this process prepared the branch (`own`), because the store may have been
        wiped since the vote.
        """
        contents = self.contents()
        if overruled_mark(name) in contents.marks:
            self.abort(name, None)
        elif name in contents.branches:
            self.hooks.call("commit", id_of(name))
        elif decided.anchor in contents.labels:
            # The branch is gone, but run the `commit` hook again: an earlier attempt may have crashed before its effect
            # was durable.
            with contextlib.suppress(HookError):
                self.hooks.call("commit", id_of(name))
        elif decided.anchor in self._replaces:
            return types.BRANCH_OUTCOME_HEURISTIC_HAZARD
        else:
            raise HookError(
                "the branch was prepared in another store: start a process that has that store, or, if it is lost for "
                "good, give the branch up with `pactum tx overrule --rollback`, "
                f'or pass replaces=["{decided.anchor}"] to pactum.Store'
            )

        after = self.contents()
        if not set(contents.labels) <= set(after.labels):
            raise HookError("the store has lost its data during the commit")
        if overruled_mark(name) in contents.marks | after.marks:
            # An attempt to commit may have applied some or all of the changes.
            return types.BRANCH_OUTCOME_HEURISTIC_HAZARD
        return types.BRANCH_OUTCOME_COMMITTED

    def overrule(self, name: str, prepared: types.Evidence, commit: bool) -> bool:
        """Ends a branch as an operator asks. Returns whether it has ended so."""
        if name not in self.contents().branches:
            return False
        if commit:
            return self.commit(name, prepared, own=False) == types.BRANCH_OUTCOME_COMMITTED

        # The mark comes first, because a branch that is simply gone counts as committed.
        try:
            self._mark(overruled_mark(name))
        except HookError as error:
            message = f"the store cannot save the overrule: {error}. `pactum tx unblock` frees the other branches"
            raise HookError(message) from error
        self.abort(name, prepared)
        return True

    def abort(self, name: str, prepared: types.Evidence | None) -> types.BranchOutcome:
        try:
            self.hooks.call("abort", id_of(name))
        except HookError:
            if name in self.contents().branches:
                raise
        return types.BRANCH_OUTCOME_ABORTED

    def prepared(self, prefix: str) -> list[Prepared]:
        """Lists the branches that are prepared in this store, the oldest first."""
        contents = self.contents()
        if contents.labels and contents.labels != self.labels:
            # Another instance has added a label. Read the labels again, so that this process can finish that instance's
            # branches.
            self.check()

        evidence = types.Evidence(execution=_EXECUTION, anchor=min(contents.labels, default=""))
        seen, now = self._seen, time.monotonic()
        names = {name for name in contents.branches if name.startswith(prefix)}
        found = [Prepared(name, evidence, now - seen.get(name, now)) for name in names]
        return sorted(found, key=lambda one: (-one.seconds, one.name))

    def prepared_names(self) -> list[str]:
        return self.contents().branches
