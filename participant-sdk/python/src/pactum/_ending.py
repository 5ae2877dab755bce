"""The statements that precede the PREPARE or COMMIT of a branch."""

from ._control import SYNCHRONOUS
from ._exchange import literal

#: No setting has this name. To read it is an error, which ends the message before its PREPARE or COMMIT.
NOT_THE_BRANCH = "pactum: this is not the branch"

#: The server's own triggers have low OIDs. They only check, as that of the idempotency keys does.
_HAS_DEFERRED_TRIGGERS = (
    "EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgdeferrable AND tgfoid >= 16384 AND tgname <> 'demand_result' "
    "AND tgrelid IN (SELECT relation FROM pg_catalog.pg_locks "
    "WHERE pid = pg_backend_pid() AND mode <> 'AccessShareLock'))"
)

_NO_MEMBER = (
    "the branch has deferred triggers, and so must be prepared as its own role. Grant the role % to the login of Pactum"
)


def last_checks(name: str, lock_millis: int) -> str:
    """Fails in another transaction than the branch's, and makes its end durable.

    The wait for a standby must not be cancelled: it would succeed with a warning, which the program's settings may
    hide. The locks that deferred triggers wait for get a limit, unless the program has its own.
    """
    return (
        # A cursor WITH HOLD could not be prepared.
        f"CLOSE ALL; SELECT current_setting(CASE current_setting('pactum.branch', true) WHEN {literal(name)} "
        f"THEN 'pactum.branch' ELSE '{NOT_THE_BRANCH}' END), set_config('statement_timeout', '0', true), "
        f"CASE current_setting('lock_timeout') WHEN '0' THEN set_config('lock_timeout', '{lock_millis}', true) END, "
        "CASE current_setting('client_min_messages') WHEN 'error' "
        f"THEN set_config('client_min_messages', 'warning', true) END, {SYNCHRONOUS}true); "
    )


def role_for_prepare(owner: str, login: str) -> str:
    """Switches to the role `owner`, because only the role that prepares a branch may end it.

    But the PREPARE also fires the deferred triggers, which must run as the program's role. A branch that may have some
    therefore keeps its role, and Pactum's `login` takes that role to end it.
    The server plans the queries of a DO block only if it reaches them.
    """
    block = (
        f"BEGIN IF current_user = {literal(owner)} THEN RETURN; "
        f"ELSIF NOT {_HAS_DEFERRED_TRIGGERS} THEN PERFORM set_config('role', {literal(owner)}, true); "
        f"ELSIF NOT pg_has_role({literal(login)}, session_user, 'MEMBER') THEN RAISE '{_NO_MEMBER}', session_user; "
        "END IF; END"
    )
    return f"DO {literal(block)}; "


def as_role(role: str, statements: str) -> str:
    """Runs `statements` as the quoted `role`, and then restores the role for the deferred triggers."""
    return (
        "SELECT set_config('pactum.login', current_setting('session_authorization'), true), "
        "set_config('pactum.role', current_setting('role'), true); "
        f"SET LOCAL SESSION AUTHORIZATION DEFAULT; SET LOCAL ROLE {role}; {statements}; "
        "SELECT set_config('session_authorization', current_setting('pactum.login'), true), "
        "set_config('role', current_setting('pactum.role'), true); "
    )
