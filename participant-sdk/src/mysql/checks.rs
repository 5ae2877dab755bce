//! Checks that a database can keep the promises of the hooks, and describes it.

use std::collections::BTreeMap;

use pactum_guards::durability::{self, MYSQL_CURE, Protection};
use sqlx::MySqlConnection;
use uuid::Uuid;

use super::guards::NOT_ROW;
use super::marker;
use super::server::{MysqlServer, ServerKind};
use super::sessions::{anchor, is_denied, prepared};
use super::sql::{NO_SUCH_TABLE, ROLLED_BACK, SYNTAX, Sql, column, number, prepare_and_detach, send};
use super::state::MysqlDatabase;
use crate::participant::hook_error::HookError;
use crate::participant::resource::Registration;
use crate::sql::ending::Failed;
use crate::sql::errors::{describe, unsettled};
use crate::sql::limits::bounded;
use crate::sql::pooler;

/// The server's variables that decide whether promises are kept. Operators see them. None is secret.
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'version_comment', 'log_bin', \
     'sync_binlog', 'binlog_format', 'innodb_flush_log_at_trx_commit', 'innodb_doublewrite', \
     'innodb_lock_wait_timeout', 'innodb_rollback_on_timeout', 'xa_detach_on_prepare', 'wsrep_on', 'read_only', \
     'tx_read_only', 'transaction_read_only', 'tx_isolation', 'transaction_isolation', 'autocommit', 'completion_type', 'sql_mode', \
     'max_connections', 'wait_timeout', 'server_id', 'replicate_do_db', 'replicate_ignore_db', 'time_zone')";

/// Tables whose changes cannot be rolled back.
const UNSAFE_TABLES: &str = "SELECT table_name FROM information_schema.tables \
     WHERE table_schema = DATABASE() AND table_type = 'BASE TABLE' AND engine <> 'InnoDB' ORDER BY table_name LIMIT 6";

const RESTORE_MARK: &str = concat!(
    "SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '",
    pactum_guards::restore_mark!(),
    "'"
);

/// The lock keeps trial commits from piling up if they hang, and ends with the session.
const LOCK_TRIAL: &str = "SELECT 1 FROM DUAL WHERE GET_LOCK('pactum-probe', 0)";

type Variables = BTreeMap<String, String>;

/// The hook `check`.
pub(super) async fn check(inner: &MysqlDatabase) -> Result<Registration, HookError> {
    // Once: it takes new connections, and this runs before each attach.
    if inner.passed.get().is_none() {
        pooler::check::<MySqlConnection>(&inner.name, &inner.pool.connect_options()).await?;
        check_pool(inner).await?;
    }
    let server = inner.server().await?;
    let mut control = inner.control().await?;
    match bounded(ask(inner, control.session(), &server)).await {
        Ok(registration) => {
            control.answered();
            registration.inspect(|_| *inner.passed.get_or_init(|| ()))
        }
        Err(error) => Err(unsettled(&format!("checking the database of resource {}", inner.name), &error)),
    }
}

/// The hook `why_unfit`.
pub(super) async fn why_unfit(inner: &MysqlDatabase) -> Result<Option<String>, HookError> {
    let server = inner.server().await?;
    let checking = async {
        let mut control = inner.phase_two().one_more().await?;
        let probed = bounded(probe(inner, control.session(), &server)).await;
        control.conclude(probed, "a trial commit").map_err(|failed| Failed::Lost(failed.into()))
    };
    checking.await.unwrap_or_else(Failed::into_unfit)
}

async fn probe(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    server: &MysqlServer,
) -> Result<Result<Option<String>, HookError>, sqlx::Error> {
    match apply_rules(inner, session, server.kind).await? {
        Err(refusal) => return Ok(Ok(Some(refusal))),
        Ok((variables, _)) if logs_statements(&variables) => return Ok(Ok(Some(String::from(NOT_ROW)))),
        Ok(_) => {}
    }
    if is_new(session).await? {
        return Ok(Ok(Some(String::from(marker::MISSING))));
    }
    if send(session, Sql::default().text(LOCK_TRIAL)).await?.is_empty() {
        return Ok(Err(HookError::new(
            "an earlier trial commit has not ended: check the disk and the replicas",
        )));
    }
    let [insert, delete_and_commit] = marker::trial_commit(server);
    send(session, insert).await?;
    match send(session, delete_and_commit).await {
        // Branches delete no marker, so a login without that right is fit.
        Err(error) if is_denied(&error) => {
            send(session, Sql::default().text("ROLLBACK AND NO CHAIN; DO RELEASE_LOCK('pactum-probe')"))
                .await?
        }
        committed => committed?,
    };
    Ok(Ok(None))
}

/// Returns the server's variables and the checks that were denied, or why the database cannot take part. Changes nothing.
async fn apply_rules(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    kind: ServerKind,
) -> Result<Result<(Variables, Vec<Denied>), String>, sqlx::Error> {
    let mut variables = variables(session).await?;
    if inner.settings().is_declared_durable {
        variables.insert(durability::SETTING.to_owned(), "on".to_owned());
    }
    if let Some(why) = judge(kind, &variables, !inner.throwaway.is_accepted()) {
        return Ok(Err(why));
    }

    let mut denied = Vec::new();
    if let Some(why) = replication(session, kind, &variables, &mut denied).await? {
        return Ok(Err(why));
    }
    Ok(rights(session, kind).await?.map_or(Ok((variables, denied)), Err))
}

/// The pool's hooks can give its sessions other settings than the server's defaults. A pool of its own, since the service
/// may be using all connections.
async fn check_pool(inner: &MysqlDatabase) -> Result<(), HookError> {
    let pool = inner
        .pool
        .options()
        .clone()
        .min_connections(0)
        .connect_lazy_with((*inner.pool.connect_options()).clone());
    let ask = "SHOW SESSION VARIABLES WHERE (Variable_name = 'completion_type' AND Value <> 'NO_CHAIN') \
         OR (Variable_name IN ('tx_read_only', 'transaction_read_only') AND Value = 'ON')";
    let found = bounded(async {
        let rows = send(&mut *pool.acquire().await?, Sql::default().text(ask)).await?;
        rows.first().map_or(Ok(None), |row| column(row, 0))
    })
    .await;
    pool.close().await;
    // The other checks tell why a server does not answer.
    let Ok(Some(setting)) = found else { return Ok(()) };
    Err(HookError::new(format!(
        "resource {}: the pool's sessions have set {setting}, and no branch could begin: leave it at its default",
        inner.name
    )))
}

async fn ask(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    server: &MysqlServer,
) -> Result<Result<Registration, HookError>, sqlx::Error> {
    let refuse = |why: String| Ok(Err(HookError::new(format!("resource {}: {why}", inner.name))));
    let (variables, denied) = match apply_rules(inner, session, server.kind).await? {
        Ok(found) => found,
        Err(why) => return refuse(why),
    };
    if !send(session, Sql::default().text(RESTORE_MARK)).await?.is_empty() {
        return refuse(String::from(concat!(
            "the restore of this database is unfinished (it has the table ",
            pactum_guards::restore_mark!(),
            "): run `pactum backup settle`, or restore into new databases"
        )));
    }
    // What is prepared already must be finished. No new branch can be prepared meanwhile.
    if logs_statements(&variables) && prepared(session, server).await?.is_empty() {
        return refuse(String::from(NOT_ROW));
    }
    if is_new(session).await?
        && let Err(error) = send(session, Sql::default().text(marker::INSTALL)).await
    {
        return refuse(format!(
            "its marker tables are missing and could not be created: {}. Run the statements of \
             MysqlResource::install_sql as a user who may create tables, or grant CREATE on the database for one start",
            describe(&error)
        ));
    }
    if server.kind == ServerKind::MariaDb && !may_lock_markers(session).await? {
        return refuse(format!(
            "its user may not lock pactum_marker, which keeps half of a branch out of dumps: run {}",
            grant(session, "LOCK TABLES").await?.replace("*.*", &format!("{}.*", server.database))
        ));
    }
    let anchor = anchor(session, server).await?;
    warn_of_tables(inner, session).await;
    if server.kind == ServerKind::MariaDb && !one_phase(server.kind, &variables) && anchor.server == "1" {
        tracing::warn!(
            resource = %inner.name,
            "the binary log is on and server_id is 1, the default: give each server its own, or a copy of this one could \
             be taken for it"
        );
    }
    let kind = match server.kind {
        ServerKind::MariaDb => "mariadb",
        ServerKind::Mysql => "mysql",
    };
    let identity = |identity: &str| format!("{kind}:{identity}");
    let is_lent = inner.settings().is_lent;
    let one_phase = one_phase(server.kind, &variables) && !is_lent;
    let mut registration = Registration::new(identity(&anchor.identity)).with_marker(one_phase);
    registration.replaces =
        inner.settings().replaced.iter().map(|anchor| identity(&anchor.identity)).collect();
    registration.settings = variables;
    if !denied.is_empty() {
        let not_checked = not_checked(session, &denied).await?;
        tracing::warn!(resource = %inner.name, "not checked: {not_checked}");
        registration.settings.insert("not_checked".to_owned(), not_checked);
    }
    if is_lent {
        if let Some(why) = check_for_clients(inner, session, server.kind, &registration.settings).await? {
            return refuse(why);
        }
        registration.settings.insert(pactum_proto::settings::GATEWAY.to_owned(), "on".to_owned());
    } else {
        let connections = inner.pool.options().get_max_connections();
        registration.settings.insert("pool_connections".to_owned(), connections.to_string());
    }
    Ok(Ok(registration))
}

/// What lent sessions need beyond the rest. Returns why they cannot take part, and warns of rights that only their locks need.
async fn check_for_clients(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    kind: ServerKind,
    variables: &Variables,
) -> Result<Option<String>, sqlx::Error> {
    if kind == ServerKind::MariaDb && needs_trial(variables) && !detaches(session).await? {
        return Ok(Some(String::from(
            "this MariaDB does not let go of a prepared branch under pseudo_slave_mode, which the gateway needs: use version \
             10.5.2 to 11.8, or the Rust SDK",
        )));
    }

    let mut global = String::new();
    for row in send(session, Sql::default().text("SHOW GRANTS")).await? {
        let grant = column(&row, 0)?.unwrap_or_default();
        global.extend(grant.split_once(" ON *.* ").map(|(rights, _)| rights));
    }
    let kill = if kind == ServerKind::MariaDb { "CONNECTION ADMIN" } else { "CONNECTION_ADMIN" };
    let has = |right: &str| global.contains(right) || global.contains("ALL PRIVILEGES");
    if inner.passed.get().is_none() && !(has("PROCESS") && (has(kill) || has("SUPER"))) {
        let cure = grant(session, &format!("PROCESS, {kill}")).await?;
        tracing::warn!(
            resource = %inner.name,
            "if clients log in as other users than the gateway, their aborted statements and deadlocks keep their locks until \
             a time limit: run {cure}. Do that only if no client has the gateway's login, which can then write despite read_only"
        );
    }
    Ok(None)
}

/// Whether to run the trial of [`detaches`]. Versions before 11.8 let go of their branches, and the trial could stop their
/// replicas: 10.5.23 writes the rollback of the empty branch to its binary log, but not the branch itself.
fn needs_trial(variables: &Variables) -> bool {
    !has_binary_log(variables) || variables.get("version").is_some_and(|text| version(text) >= [11, 8, 0])
}

/// Prepares an empty branch as a lent session does, and tells whether its session has let go of it.
async fn detaches(session: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let trial = Uuid::now_v7();
    let xid = |sql: Sql| sql.text("'pactum-probe ").splice(&trial).text("'");
    let sql = xid(xid(Sql::default().text("XA START ")).text("; XA END "));
    let sql = xid(prepare_and_detach(sql.text("; "), ServerKind::MariaDb));
    let sql = xid(sql.text("; SET @pactum_attached = @@in_transaction; XA ROLLBACK "));
    // The server has forgotten a detached branch without changes, and says so with an error.
    if let Err(error) = send(session, sql).await
        && number(&error) != Some(ROLLED_BACK)
    {
        return Err(error);
    }
    Ok(send(session, Sql::default().text("SELECT 1 FROM DUAL WHERE @pactum_attached")).await?.is_empty())
}

/// Whether a commit in one phase is durable. With the binary log of MariaDB, a crash can turn it back into a prepared branch,
/// though it was acknowledged (12 of 1275 were, with `sync_binlog = 1`). Commits in two phases are not concerned.
fn one_phase(kind: ServerKind, variables: &Variables) -> bool {
    kind == ServerKind::Mysql || !has_binary_log(variables)
}

fn has_binary_log(variables: &Variables) -> bool {
    variables.get("log_bin").is_some_and(|log_bin| log_bin == "ON")
}

fn logs_statements(variables: &Variables) -> bool {
    let format = variables.get("binlog_format").map(String::as_str);
    has_binary_log(variables) && matches!(format, Some("MIXED" | "STATEMENT"))
}

async fn may_lock_markers(session: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    match send(
        session,
        Sql::default().text("LOCK TABLES pactum_marker WRITE CONCURRENT NOWAIT; UNLOCK TABLES"),
    )
    .await
    {
        Err(error) if is_denied(&error) => Ok(false),
        Err(error) if !marker::is_locked(&error) => Err(error),
        _ => Ok(true),
    }
}

/// Whether the marker tables are missing, or were made from a dump without data.
async fn is_new(session: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    for table in ["SELECT 1 FROM pactum_marker_floor", "SELECT 1 FROM pactum_marker LIMIT 1"] {
        match send(session, Sql::default().text(table)).await {
            Ok(rows) if rows.is_empty() => {}
            Ok(_) => return Ok(false),
            Err(error) if number(&error) == Some(NO_SUCH_TABLE) => return Ok(true),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

async fn variables(session: &mut MySqlConnection) -> Result<Variables, sqlx::Error> {
    let rows = send(session, Sql::default().text(VARIABLES)).await?;
    let pair = |row| Ok((column(row, 0)?.unwrap_or_default(), column(row, 1)?.unwrap_or_default()));
    rows.iter().map(pair).collect()
}

/// Why a server with these variables would break a promise.
fn judge(kind: ServerKind, variables: &Variables, must_be_durable: bool) -> Option<String> {
    let value = |name: &str| variables.get(name).map_or("", String::as_str);
    let is_on = |name: &str| !matches!(value(name), "" | "OFF" | "0");
    let version = version(value("version"));
    let flush = value("innodb_flush_log_at_trx_commit");
    let (is_mariadb, is_mysql) = (kind == ServerKind::MariaDb, kind == ServerKind::Mysql);
    let doublewrite = Protection::of(value("innodb_doublewrite"), is_on(durability::SETTING));
    let torn =
        format!("innodb_doublewrite is off, so a torn page could destroy a promised branch: {MYSQL_CURE}");
    let refusals = [
        (
            is_mariadb && version < [10, 5, 2],
            "MariaDB before 10.5.2 rolls prepared branches back when their connection ends: upgrade it",
        ),
        (
            is_mysql && version < [8, 0, 30],
            "after a crash, MySQL before 8.0.30 and its binary log may disagree about a branch: upgrade it",
        ),
        (
            is_mysql && value("xa_detach_on_prepare") == "OFF",
            "xa_detach_on_prepare is OFF, so a prepared branch could be ended by its own connection only: set it to ON",
        ),
        (
            // MariaDB has a third value that forces even more writes.
            must_be_durable && !(flush == "1" || (is_mariadb && flush == "3")),
            "innodb_flush_log_at_trx_commit is not 1, so a crash could lose a promised branch: set it to 1",
        ),
        (
            must_be_durable && is_on("log_bin") && value("sync_binlog") != "1",
            "the binary log is on and sync_binlog is not 1, so a crash could lose a promised branch: set it to 1",
        ),
        (must_be_durable && doublewrite == Protection::Missing, torn.as_str()),
        (
            is_on("wsrep_on"),
            "Galera does not support XA transactions: use a server outside of a Galera cluster",
        ),
        (
            is_on("read_only"),
            "this server is read-only (read_only), probably a replica: connect to the primary",
        ),
        (
            is_on("tx_read_only") || is_on("transaction_read_only"),
            "transactions are read-only by default (transaction_read_only): turn it off",
        ),
        (
            value("autocommit") == "OFF",
            "autocommit is off, and a branch cannot begin inside another transaction: turn it on",
        ),
        (
            !matches!(value("completion_type"), "" | "NO_CHAIN" | "0"),
            "completion_type is not NO_CHAIN, so a branch would begin inside another transaction: set it to NO_CHAIN",
        ),
        (!value("replicate_do_db").is_empty() || !value("replicate_ignore_db").is_empty(), FILTERS),
    ];
    refusals.into_iter().find(|(is_wrong, _)| *is_wrong).map(|(_, why)| why.to_owned())
}

const FILTERS: &str = "replication or the binary log filters databases, which XA transactions do not support: remove the \
     filters (binlog-do-db, binlog-ignore-db, replicate-do-db, replicate-ignore-db)";

/// `10.11.19-MariaDB` as numbers.
fn version(text: &str) -> [u32; 3] {
    let mut parts = text.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
    [(); 3].map(|()| parts.next().unwrap_or(0))
}

/// A check that this user may not make: what it would find out, and the right that it needs.
type Denied = (&'static str, &'static str);

/// Looks for a replica that takes writes, and for filters of the binary log. Adds what this user may not see to `denied`.
async fn replication(
    session: &mut MySqlConnection,
    kind: ServerKind,
    variables: &Variables,
    denied: &mut Vec<Denied>,
) -> Result<Option<String>, sqlx::Error> {
    let (for_replica, for_log) = match kind {
        ServerKind::MariaDb => ("SLAVE MONITOR", "BINLOG MONITOR"),
        ServerKind::Mysql => ("REPLICATION CLIENT", "REPLICATION CLIENT"),
    };
    // Without ALL, MariaDB leaves out connections that have a name.
    let status = if kind == ServerKind::MariaDb { "SHOW ALL REPLICAS STATUS" } else { "SHOW REPLICA STATUS" };
    let replica = match send(session, Sql::default().text(status)).await {
        Ok(rows) => !rows.is_empty(),
        Err(error) if is_denied(&error) => {
            denied.push(("whether this server is a replica", for_replica));
            false
        }
        Err(error) => return Err(error),
    };
    if replica {
        return Ok(Some(String::from(
            "this server is a replica (SHOW REPLICA STATUS), and ending a branch here would stop its replication: \
             connect to the primary. If it has become the primary, run RESET REPLICA ALL",
        )));
    }
    if !has_binary_log(variables) {
        return Ok(None);
    }
    let status = match send(session, Sql::default().text("SHOW MASTER STATUS")).await {
        // The statement has another name since MySQL 8.2.
        Err(error) if number(&error) == Some(SYNTAX) => {
            send(session, Sql::default().text("SHOW BINARY LOG STATUS")).await
        }
        status => status,
    };
    match status {
        Ok(rows) => {
            let Some(row) = rows.first() else { return Ok(None) };
            let is_filtered =
                |index| column(row, index).map(|text| text.is_some_and(|text| !text.is_empty()));
            Ok((is_filtered(2)? || is_filtered(3)?).then(|| FILTERS.to_owned()))
        }
        Err(error) if is_denied(&error) => {
            denied.push(("whether the binary log filters databases", for_log));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// What was not checked, and how to allow it.
async fn not_checked(session: &mut MySqlConnection, denied: &[Denied]) -> Result<String, sqlx::Error> {
    let (questions, mut rights): (Vec<&str>, Vec<&str>) = denied.iter().copied().unzip();
    rights.dedup();
    let grant = grant(session, &rights.join(", ")).await?;
    Ok(format!("{}. To allow this, run {grant}", questions.join(", and ")))
}

/// The rights without which branches could not be found or ended.
async fn rights(session: &mut MySqlConnection, kind: ServerKind) -> Result<Option<String>, sqlx::Error> {
    let (ask, right) = match kind {
        ServerKind::MariaDb => ("SELECT 1 FROM information_schema.innodb_trx LIMIT 1", "PROCESS"),
        ServerKind::Mysql => ("XA RECOVER", "XA_RECOVER_ADMIN"),
    };
    match send(session, Sql::default().text(ask)).await {
        Ok(_) => Ok(None),
        Err(error) if is_denied(&error) => {
            Ok(Some(format!("its user may not find prepared branches: run {}", grant(session, right).await?)))
        }
        Err(error) => Err(error),
    }
}

/// The statement that gives rights to the session's user.
async fn grant(session: &mut MySqlConnection, rights: &str) -> Result<String, sqlx::Error> {
    let user = send(session, Sql::default().text("SELECT CURRENT_USER()")).await?;
    let user = user.first().map(|row| column(row, 0)).transpose()?.flatten().unwrap_or_default();
    let (name, host) = user.rsplit_once('@').unwrap_or((&user, "%"));
    Ok(format!("GRANT {rights} ON *.* TO '{name}'@'{host}'"))
}

async fn warn_of_tables(inner: &MysqlDatabase, session: &mut MySqlConnection) {
    let Ok(rows) = send(session, Sql::default().text(UNSAFE_TABLES)).await else { return };
    let names: Vec<String> = rows.iter().filter_map(|row| column(row, 0).ok().flatten()).collect();
    if !names.is_empty() {
        tracing::warn!(
            resource = %inner.name, tables = names.join(", "),
            "these tables are not InnoDB: their changes take effect at once and cannot be rolled back. Convert them with \
             ALTER TABLE … ENGINE = InnoDB"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good(kind: ServerKind) -> Variables {
        let version = if kind == ServerKind::MariaDb { "10.11.19-MariaDB-log" } else { "8.0.30" };
        [
            ("version", version),
            ("innodb_flush_log_at_trx_commit", "1"),
            ("log_bin", "ON"),
            ("sync_binlog", "1"),
            ("innodb_doublewrite", "ON"),
            ("xa_detach_on_prepare", "ON"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }

    /// M3, M5, M7
    #[test]
    fn every_setting_under_which_a_promise_could_be_lost_is_refused() {
        for kind in [ServerKind::MariaDb, ServerKind::Mysql] {
            assert_eq!(judge(kind, &good(kind), true), None);
            for (name, value, says) in [
                ("innodb_flush_log_at_trx_commit", "2", "set it to 1"),
                ("innodb_flush_log_at_trx_commit", "0", "set it to 1"),
                ("sync_binlog", "0", "sync_binlog"),
                ("innodb_doublewrite", "OFF", "torn page"),
                ("innodb_doublewrite", "DETECT_ONLY", "durable_storage"),
                ("wsrep_on", "ON", "Galera"),
                ("read_only", "ON", "primary"),
                ("transaction_read_only", "ON", "transaction_read_only"),
                ("autocommit", "OFF", "autocommit"),
                ("completion_type", "CHAIN", "NO_CHAIN"),
                ("replicate_do_db", "bank", "filters"),
                ("version", "5.7.44", "upgrade"),
            ] {
                let mut variables = good(kind);
                variables.insert(name.to_owned(), value.to_owned());
                let refusal =
                    judge(kind, &variables, true).unwrap_or_else(|| panic!("{name} = {value} passed"));
                assert!(refusal.contains(says), "{name} = {value}: {refusal}");
                variables.insert(durability::SETTING.to_owned(), "on".to_owned());
                let is_excused = judge(kind, &variables, true).is_none();
                assert_eq!(is_excused, name == "innodb_doublewrite", "{name} = {value} on durable storage");
            }
        }
        let mut variables = good(ServerKind::Mysql);
        variables.insert("xa_detach_on_prepare".to_owned(), "OFF".to_owned());
        assert!(judge(ServerKind::Mysql, &variables, true).unwrap().contains("xa_detach_on_prepare"));
    }

    #[test]
    fn the_trial_stays_out_of_the_binary_log_of_an_old_mariadb() {
        for (version, log_bin, is_tried) in [
            ("10.5.23", "ON", false),
            ("11.2.1", "ON", false),
            ("11.8.9", "ON", true),
            ("10.5.23", "OFF", true),
        ] {
            let variables = [("version", version), ("log_bin", log_bin)];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            assert_eq!(needs_trial(&variables), is_tried, "{version} with log_bin = {log_bin}");
        }
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(version("10.5.2-MariaDB-1:10.5.2+maria"), [10, 5, 2]);
        assert_eq!(version("9.6.0"), [9, 6, 0]);
        assert_eq!(version(""), [0, 0, 0]);
        assert!(version("10.5.1") < [10, 5, 2] && version("10.11.0") > [10, 5, 2]);
    }
}
