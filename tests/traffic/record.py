"""What a run is asked to do, and what it has seen."""

from dataclasses import dataclass, field

from .events import OUTAGES
from .load import Kind, Request

#: So many seconds after the start of an outage, Pactum must have noticed the outage, and must fail requests at once.
GRACE = 4


@dataclass
class Run:
    site: str
    event: str
    is_plain: bool

    #: The requests from the start of the event until requests of all kinds succeed again.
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

        # Only a transaction that writes to two databases needs the log. With one database, an SDK commits in one phase,
        # and Django commits locally.
        return kind.mode == "atomic" and len(kind.written) >= 2

    def after_patience(self) -> list[Request]:
        return [request for request in self.requests if request.arrived >= self.began + GRACE]

    def bystanders(self) -> list[Request]:
        """The requests that an outage must not affect."""
        return [request for request in self.after_patience() if not self.needs_failed_part(request.kind)]
