"""One SQLAlchemy transaction for several PostgreSQL databases, through Pactum's gateway."""

from .blocks import Pactum
from .calls import Call
from .errors import Aborted, KeyReused, OutcomeUnknown, PactumError, Refused, is_conflict
from .keys import Key
from .testing import without_gateway
from .together import commit_together

__all__ = [
    "Aborted",
    "Call",
    "Key",
    "KeyReused",
    "OutcomeUnknown",
    "Pactum",
    "PactumError",
    "Refused",
    "commit_together",
    "is_conflict",
    "without_gateway",
]
