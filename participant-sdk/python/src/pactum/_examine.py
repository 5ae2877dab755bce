"""What operators see of prepared branches: their age, their locks, and the sessions that wait for them."""

from typing import Any, LiteralString

import psycopg

from ._channel import short
from ._control import HookError, ask
from ._postgres import Postgres, Prepared, branch_name, branch_of
from ._store_resource import StoreResource
from .errors import PactumError
from .v1 import participants_pb2 as p

#: The most sessions that one finding names.
_BLOCKED_MAX = 16

# A prepared transaction has no session. Its locks have the same virtual transaction as the lock on its own xid.
# A session waits for it if it wants one of these objects, and PostgreSQL names a prepared transaction (0) as a blocker.
_LOCKS: LiteralString = """
WITH locks AS MATERIALIZED (
       SELECT *, ROW(locktype, database, relation, page, tuple, transactionid, classid, objid, objsubid)::text AS object
         FROM pg_catalog.pg_locks),
     held AS (
       SELECT gid, age(prepared.transaction) AS pinned, locks.object, (
                SELECT oid::regclass::text FROM pg_catalog.pg_class
                 WHERE oid = locks.relation AND relkind IN ('r', 'p', 'm') AND locks.mode <> 'AccessShareLock') AS name
         FROM pg_catalog.pg_prepared_xacts AS prepared
         JOIN locks AS own ON own.transactionid = prepared.transaction AND own.pid IS NULL
         JOIN locks ON locks.virtualtransaction = own.virtualtransaction AND locks.pid IS NULL
        WHERE gid = ANY(%s) AND locks.mode <> 'SIReadLock')
SELECT gid, count(*), greatest(max(pinned), 0), string_agg(DISTINCT name, ', '), (
         SELECT json_agg(json_build_array(pid, usename, application_name,
                    greatest(extract(epoch FROM clock_timestamp() - waitstart), 0)) ORDER BY waitstart)
           FROM locks AS waits LEFT JOIN pg_catalog.pg_stat_activity USING (pid)
          WHERE NOT granted AND waits.object IN (SELECT object FROM held AS its WHERE its.gid = held.gid)
            AND 0 = ANY(pg_blocking_pids(pid)))
  FROM held GROUP BY gid"""

# The server lists a branch for a moment after its rows have become visible. Programs that catch up take "prepared" for
# "invisible", so a branch counts only if this statement's snapshot takes its xid for running.
_HIDDEN: LiteralString = """
SELECT xid FROM unnest(%s::text[]) AS xid WHERE NOT pg_visible_in_snapshot(xid::xid8, pg_current_snapshot())"""

_OTHERS: LiteralString = """
SELECT split_part(gid, ':', 2), count(*), greatest(extract(epoch FROM clock_timestamp() - min(prepared)), 0)::float8
  FROM pg_catalog.pg_prepared_xacts
 WHERE database = current_database() AND NOT starts_with(gid, %s)
   AND gid ~ '^pactum:[a-z0-9._-]+:[0-9a-f]{32}:[0-9a-f]{32}:[0-9a-f]{16}$'
 GROUP BY 1 ORDER BY 3 DESC LIMIT 16"""


def examine(database: Postgres, prefix: str, asked: p.Examine) -> p.Examined:
    """Answers a coordinator's question. What cannot be read is a problem, never a zero."""
    answer = p.Examined(call_id=asked.call_id, resource=asked.resource)
    try:
        found = {one.name: one for one in database.prepared(prefix)}
        names, answer.more = _select(found, prefix, asked)
        with database.control() as connection:
            xids = {found[name].evidence.execution: name for name in names if name in found}
            prepared = [xids[xid] for (xid,) in ask(connection, _HIDDEN, [list(xids)])] if xids else []
            locks = {name: rest for name, *rest in ask(connection, _LOCKS, [prepared])} if prepared else {}
            others = [] if asked.branches else ask(connection, _OTHERS, [prefix])
        marked = [name for name, question in zip(names, asked.branches, strict=False) if question.branch.marker]
        markers = {name: database._markers.read(name) for name in marked if database._markers.are_usable}
    except (psycopg.Error, HookError, PactumError) as error:
        answer.problem = short(error)
        return answer
    for name in names:
        id, number = branch_of(name)
        if name in locks:
            _describe(answer.findings.add(id=id, branch=number), found[name], *locks[name])
        elif (committed := markers.get(name)) is not None:
            presence = p.BRANCH_PRESENCE_COMMITTED if committed else p.BRANCH_PRESENCE_ABORTED
            answer.findings.add(id=id, branch=number, presence=presence, note="its marker row says so")
        elif asked.branches:
            answer.findings.add(id=id, branch=number, presence=p.BRANCH_PRESENCE_UNKNOWN)
    for cluster, count, seconds in others:
        answer.others.add(cluster=cluster, count=count).oldest.FromMilliseconds(int(seconds * 1000))
    return answer


def examine_store(store: StoreResource, prefix: str, asked: p.Examine) -> p.Examined:
    """A store has no locks, and cannot tell how a branch has ended."""
    answer = p.Examined(call_id=asked.call_id, resource=asked.resource)
    try:
        found = {one.name: one for one in store.prepared(prefix)}
    except HookError as error:
        answer.problem = short(error)
        return answer

    names, answer.more = _select(found, prefix, asked)
    for name in names:
        id, number = branch_of(name)
        finding = answer.findings.add(id=id, branch=number, presence=p.BRANCH_PRESENCE_UNKNOWN)
        if name in found:
            _describe(finding, found[name], locks=0, pinned=0, tables=None, waiting=None)
    return answer


def _select(found: dict[str, Prepared], prefix: str, asked: p.Examine) -> tuple[list[str], bool]:
    """Returns the names of the branches to describe, and whether the limit leaves some out."""
    if asked.branches:
        return [branch_name(prefix, question.id, question.branch.id) for question in asked.branches], False
    return list(found)[: asked.limit], len(found) > asked.limit


def _describe(
    finding: p.BranchFinding, one: Prepared, locks: int, pinned: int, tables: str | None, waiting: list[Any] | None
) -> None:
    if tables:
        finding.note = short(f"tables: {tables}")
    finding.presence, finding.locks, finding.pinned_transactions = p.BRANCH_PRESENCE_PREPARED, locks, pinned
    finding.evidence.CopyFrom(one.evidence)
    finding.prepared_for.FromMilliseconds(int(one.seconds * 1000))
    for pid, user, application, seconds in (waiting or [])[:_BLOCKED_MAX]:
        finding.blocked.add(pid=pid, user=user, application=application).waits.FromMilliseconds(int(seconds * 1000))
