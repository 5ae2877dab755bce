"""The parameters and the results of one *run*: a test that sends steady requests to a shop during one *event*.

An event is a rolling restart, an outage of a server, or a lack of free connections. The *failed part* is the server
that is down in an outage: `orders`, `stock`, or `log` with Pactum's decision log.
"""

from dataclasses import dataclass, field

from .events import OUTAGES
from .load import Kind, Request

#: Pactum must have noticed an outage this many seconds after its start. From then on, requests that need the failed
#: server must fail at once. This is the default patience and 2 s more.
GRACE = 12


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

        # Only a transaction that writes to two databases needs the decision log. With one database, the SDKs use
        # one-phase commit, and Django uses an ordinary local commit.
        return kind.mode == "atomic" and len(kind.written) >= 2

    def after_patience(self) -> list[Request]:
        return [request for request in self.requests if request.arrived >= self.began + GRACE]

    def bystanders(self) -> list[Request]:
        """Returns the requests that an outage must not affect.

        They do not need the failed server, and they arrived after Pactum had had time to notice the outage.
        """
        return [request for request in self.after_patience() if not self.needs_failed_part(request.kind)]
