"""What a run is asked to do, and what it has seen."""

from dataclasses import dataclass, field

from .events import OUTAGES
from .load import Kind, Request

#: Seconds after the start of an outage by which Pactum has noticed it, and its patience is over.
GRACE = 4


@dataclass
class Run:
    site: str
    event: str
    is_plain: bool

    #: The requests from the start of the event until the site is calm again.
    requests: list[Request] = field(default_factory=list)
    began: float = 0
    ended: float = 0
    #: Seconds from the end of the event until all kinds of request succeeded again.
    resumed: float | None = None
    problems: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        return f"{self.site}.{self.event}" + (".plain" if self.is_plain else "")

    @property
    def failed_part(self) -> str | None:
        how, part = self.event.split("-")
        return part if how in OUTAGES else None

    def needs_failed_part(self, kind: Kind) -> bool:
        if self.failed_part != "log":
            return self.failed_part in kind.databases

        # Reads and local transactions need no log. Neither does a write to one database with an SDK, given the marker
        # tables, or in Django, where it stays local.
        return kind.mode == "atomic" and len(kind.written) >= 2

    def after_patience(self) -> list[Request]:
        return [request for request in self.requests if request.arrived >= self.began + GRACE]

    def bystanders(self) -> list[Request]:
        """The requests that an outage must not affect."""
        return [request for request in self.after_patience() if not self.needs_failed_part(request.kind)]
