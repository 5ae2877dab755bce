//! The role as which a branch is prepared. Only that role or a superuser may end it.
//!
//! The resource ends branches as one role, the *owner*. So a branch that runs as another role switches to the owner before its
//! PREPARE. But the PREPARE also fires the deferred triggers, which must run as the program's role. A branch that may have some
//! therefore keeps its role, and `end_command.rs` takes that role to end it. A trigger can change the role again, so the
//! resource's login must be a member of the session's login, and thereby of every role that the session can take.

use pactum_guards::has_deferred_triggers;

use crate::postgres::sessions::hex::Hex;
use crate::postgres::sessions::sql::Sql;
use crate::postgres::state::PostgresDatabase;

/// The server's error quotes this as the name of a setting that does not exist.
const NO_MEMBER: &str = "set_config(concat('pactum: the branch has deferred triggers, and so must be prepared as its own role. \
    Grant the role ', session_user, ' to the login of Pactum'), '', true)";

/// Appends an expression for a name. It means the same in every encoding.
fn name(sql: Sql, name: &str) -> Sql {
    sql.text("convert_from(decode('").splice(&Hex(name.to_owned())).text("', 'hex'), 'UTF8')")
}

/// Appends a condition that switches to this role for the rest of the transaction, and is false.
fn switch(sql: Sql, role: &str) -> Sql {
    let sql = sql.text("concat(set_config('session_authorization', NULL, true), set_config('role', ");
    name(sql, role).text(", true)) IS NULL")
}

/// Appends the statement that chooses the role for a PREPARE. `other_role`: whether the transaction may not run as the owner.
pub(crate) fn before_prepare(sql: Sql, inner: &PostgresDatabase, other_role: bool) -> Sql {
    let Some(owner) = inner.phase_two().connections.known_role().filter(|_| other_role) else { return sql };
    let sql = sql.text(concat!("SELECT WHERE CASE WHEN NOT ", has_deferred_triggers!(), " THEN "));
    let sql = switch(sql, owner.name()).text(" WHEN pg_has_role(");
    let sql = name(sql, inner.own.connect_options().get_username());
    sql.text("::name, session_user, 'MEMBER') THEN false ELSE ").text(NO_MEMBER).text(" IS NULL END; ")
}

/// Lets `statements` run as the owner, who has the rights to Pactum's tables, and then restores the role.
pub(crate) fn as_owner(
    sql: Sql,
    inner: &PostgresDatabase,
    other_role: bool,
    statements: impl FnOnce(Sql) -> Sql,
) -> Sql {
    let Some(owner) = inner.phase_two().connections.known_role().filter(|_| other_role) else {
        return statements(sql).text("; ");
    };
    let sql = sql.text(
        "SELECT WHERE CASE WHEN concat(set_config('pactum.login', current_setting('session_authorization'), true), \
         set_config('pactum.role', current_setting('role'), true)) <> '' THEN ",
    );
    statements(switch(sql, owner.name()).text(" END; ")).text(
        "; SELECT WHERE concat(set_config('session_authorization', current_setting('pactum.login'), true), \
         set_config('role', current_setting('pactum.role'), true)) IS NULL; ",
    )
}
