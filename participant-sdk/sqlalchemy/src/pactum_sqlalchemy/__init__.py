"""One SQLAlchemy transaction for several PostgreSQL databases, through Pactum's gateway."""

from .blocks import Pactum
from .calls import Call
from .errors import Aborted, KeyReused, OutcomeUnknown, PactumError, Refused
from .keys import Key

__all__ = ["Aborted", "Call", "Key", "KeyReused", "OutcomeUnknown", "Pactum", "PactumError", "Refused"]
