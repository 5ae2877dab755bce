"""Reports to operators which messages are waiting in a database's outbox.

A *relay* is the process that sends the messages for a destination. It holds a lease in the database while it runs. The
Rust SDK reports by the same rules.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, LiteralString

import psycopg

from ._control import ANSWER_WAIT, HookError, ask
from ._limit import limited
from ._postgres import Postgres
from ._reports import problem_of
from .errors import PactumError
from .v1.admin_pb2 import CONCERN_CRITICAL, CONCERN_NONE, CONCERN_WARNING, Waiting
from .v1.reports_pb2 import REPORT_KIND_MESSAGES

if TYPE_CHECKING:
    from ._session import Row

#: Waiting messages become a critical problem when their destination has had no relay for this many seconds. That is
#: longer than a restart of the relay takes.
RELAY_ABSENT_MAX = 30.0

_LIST = "`pactum outbox list --database URL`"

# Whether we may read the outbox and the leases. The query reads the catalogue, because naming a missing or forbidden
# table would be an error.
_MAY_READ: LiteralString = """
SELECT count(*) = 2 FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = 'pactum_participant' AND c.relname IN ('outbox', 'lease')
   AND has_schema_privilege(session_user, n.oid, 'USAGE') AND has_table_privilege(session_user, c.oid, 'SELECT')"""

# Summarizes the waiting messages by destination, from at most 50000 rows. A destination whose messages are all younger
# than 2 s and not rejected is left out, because these are just being sent. The last column is the time for which
# messages that were not rejected have waited without a relay. It is negative while a relay holds the lease.
_WAITING: LiteralString = """
SELECT destination, count(*), count(*) FILTER (WHERE retry_at = 'infinity'),
       date_part('epoch', now() - min(created_at)),
       coalesce(min(error) FILTER (WHERE retry_at = 'infinity'), min(error)),
       date_part('epoch', now() - greatest(
           coalesce(min(created_at) FILTER (WHERE retry_at IS DISTINCT FROM 'infinity'), now()),
           (SELECT until FROM pactum_participant.lease
             WHERE name = 'pactum-relay:' || destination AND isfinite(until))))
  FROM (SELECT destination, retry_at, created_at, error FROM pactum_participant.outbox LIMIT 50000) messages
 GROUP BY destination HAVING min(created_at) < now() - interval '2 s' OR max(retry_at) = 'infinity'
 ORDER BY 3 DESC, 4 DESC LIMIT 32"""


def waiting_messages(database: Postgres) -> list[Waiting]:
    """Returns one problem for each destination that has waiting messages."""
    try:
        return [_describe(database.name, *row) for row in _read(database)]
    except (psycopg.Error, HookError, PactumError) as error:
        text = f"the outbox of {database.name} cannot be read: {error}"
        return [problem_of(database.name, text, _LIST, concern=CONCERN_WARNING)]


def _read(database: Postgres) -> list[Row]:
    with database.control() as connection:
        if ask(connection, _MAY_READ) != [(True,)]:
            return []
        try:
            with limited(connection, ANSWER_WAIT), connection.transaction():
                connection.execute("SET LOCAL ROLE NONE; SET LOCAL statement_timeout = 1000")
                return connection.execute(_WAITING).fetchall()
        except psycopg.errors.QueryCanceled:
            pass  # An exception would close all our connections, and a full server gives no new one.
    raise HookError("the database did not answer in time")


def _describe(
    name: str, destination: str, count: int, rejected: int, seconds: float, error: str | None, without_relay: float
) -> Waiting:
    no_relay = "no relay runs", f"start `pactum relay` with `--destination {destination}`"
    if without_relay > RELAY_ABSENT_MAX:
        concern, (why, next) = CONCERN_CRITICAL, no_relay
    elif rejected and error is not None:
        concern, why = CONCERN_WARNING, f"{rejected} rejected: {error}"
        next = f"{_LIST}; then `pactum outbox retry` or `pactum outbox drop`"
    elif without_relay > 0:
        concern, (why, next) = CONCERN_NONE, no_relay
    else:
        concern, why, next = CONCERN_NONE, error or "its relay is behind", _LIST

    text = f"the outbox of {name} holds {count} for destination {destination}: {why}"
    problem = problem_of(name, text, next, kind=REPORT_KIND_MESSAGES, concern=concern)
    problem.count = count
    problem.age.FromMilliseconds(int(max(seconds, 0) * 1000))
    return problem
