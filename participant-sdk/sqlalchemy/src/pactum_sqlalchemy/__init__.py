"""One SQLAlchemy transaction for several databases, through Pactum's gateway."""

from .calls import Call
from .errors import Aborted, KeyReused, OutcomeUnknown, PactumError, Refused, is_conflict
from .keys import Key
from .pactum import Pactum
from .sessions import declare_global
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
    "declare_global",
    "is_conflict",
    "without_gateway",
]
