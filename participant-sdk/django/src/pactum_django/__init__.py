"""`transaction.atomic()` for several databases in PostgreSQL, MySQL and MariaDB, through `pactum gateway`.

* `blocks`, `middleware`, `services`, `idempotency`, `snapshots`: what a project uses. `checks`: the system checks.
* `backend`, `base`, `mysql`: the database backend. It reports each block and statement to a `shared` transaction.
* `branches`: the local transactions of that, and their commit. `gateway`: the statements for the gateway.
* `waiting`: the wait before a statement in another database. `reading`: one database's part of a snapshot.
* `hooks`: when `on_commit` hooks run. `config`: the settings. `traces`: spans for OpenTelemetry.
* `foreign`: databases with another backend. `statements`: early warnings from the words of SQL.
* `raw_savepoints`: savepoints that the program sets with SQL.
* `digests`, `responses`: what is stored for an idempotency key.
* `tenants`: for which tenant a request works. `testing`: test databases, which have no gateway.
"""

from . import checks as checks
from .backend import PactumMixin
from .blocks import atomic
from .errors import Aborted, OutcomeUnknown
from .gateway import outcome
from .idempotency import idempotent
from .middleware import AtomicRequests
from .services import call
from .snapshots import snapshot

__all__ = [
    "Aborted",
    "AtomicRequests",
    "OutcomeUnknown",
    "PactumMixin",
    "atomic",
    "call",
    "idempotent",
    "outcome",
    "snapshot",
]
