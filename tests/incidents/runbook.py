"""Repairs a failure by following the instructions for its alert in docs/monitoring/runbooks.md.

Each method first checks that the runbook really contains the command or the words that the test uses.
"""

import shlex

from kit import until
from runbooks.servers import Server

from . import SHIPPED
from .monitoring import Notification
from .scenes import Scene


class Runbook:
    """The section of runbooks.md to which an alert links. Of a table, only the row for the alert's `kind` is kept."""

    def __init__(self, scene: Scene, alert: Notification) -> None:
        self._scene, self._labels = scene, alert.labels
        name = alert.annotations["runbook"].partition("#alert-")[2]
        section = (SHIPPED / "runbooks.md").read_text().split(f"### Alert: {name}\n")[1].split("\n### ")[0]
        row = f"| `{self._labels.get('kind')}` |"
        lines = [line for line in section.splitlines() if not line.startswith("|") or line.startswith(row)]
        self._text = " ".join(" ".join(lines).split())

    def says(self, words: str) -> None:
        """Checks that the runbook has these words. Use it for an instruction without a command, such as "Start it"."""
        assert words in self._text, f"the runbook does not say {words!r}"

    def run(self, command: str) -> None:
        """Runs a `pactum` command from the runbook against the last running coordinator.

        The placeholders KIND and PART are replaced with the alert's labels of those names.
        """
        self.says(f"`{command}`")
        for word in "KIND", "PART":
            command = command.replace(word, self._labels.get(word.lower(), word))
        arguments = shlex.split(command.replace("TEXT", "'a drill'"))[1:]
        confirmed = ["--yes"] if "--reason" in arguments else []

        # Retry until the command succeeds. Pactum refuses an operator's action if the problem changes between the
        # command's two requests, which first plan the action and then perform it.
        node = self._scene.running_nodes()[-1]
        until(f"`{command}` passes", lambda: node.attempt(*arguments, *confirmed), lambda it: it.code == 0)

    def sql(self, server: Server, statement: str, name: str = "") -> None:
        self.says(f"`{statement}`")
        server.sql(statement.replace("NAME", name))
