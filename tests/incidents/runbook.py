"""Follows docs/monitoring/runbooks.md. A step fails unless the runbook of the alert has its exact words."""

import shlex

from kit import until
from runbooks.servers import Server

from . import SHIPPED
from .monitoring import Notification
from .scenes import Scene


class Runbook:
    """The section of runbooks.md to which an alert links. Table rows about other kinds of problem are left out."""

    def __init__(self, scene: Scene, alert: Notification) -> None:
        self._scene, self._labels = scene, alert.labels
        name = alert.annotations["runbook"].partition("#alert-")[2]
        section = (SHIPPED / "runbooks.md").read_text().split(f"### Alert: {name}\n")[1].split("\n### ")[0]
        row = f"| `{self._labels.get('kind')}` |"
        lines = [line for line in section.splitlines() if not line.startswith("|") or line.startswith(row)]
        self._text = " ".join(" ".join(lines).split())

    def says(self, words: str) -> None:
        """Checks that the section has these words. Use it for a step without a command, such as starting a server."""
        assert words in self._text, f"the runbook does not say {words!r}"

    def run(self, command: str) -> None:
        """Runs a command of the section at the last running node, with the alert's labels as KIND and PART."""
        self.says(f"`{command}`")
        for word in "KIND", "PART":
            command = command.replace(word, self._labels.get(word.lower(), word))
        arguments = shlex.split(command.replace("TEXT", "'a drill'"))[1:]
        confirmed = ["--yes"] if "--reason" in arguments else []

        # Repeat the command, because Pactum refuses an action if the problem has changed since the action was planned.
        node = self._scene.running_nodes()[-1]
        until(f"`{command}` passes", lambda: node.attempt(*arguments, *confirmed), lambda it: it.code == 0)

    def sql(self, server: Server, statement: str, name: str = "") -> None:
        self.says(f"`{statement}`")
        server.sql(statement.replace("NAME", name))
