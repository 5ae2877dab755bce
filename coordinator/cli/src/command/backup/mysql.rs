//! A MySQL or MariaDB database of a backup. `mysql/programs.rs` dumps and loads it.
//!
//! During a restore it has a table as its mark, which keeps participants out. The table's comment names the file that was loaded whole.

mod programs;

use std::collections::BTreeSet;

use pactum::{MysqlResource, ResourceName};
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::snapshots::{Prepared, SnapshotError};
use pactum_core::id::PreparedName;
use pactum_guards::restore_mark;
use serde::{Deserialize, Serialize};
use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions as _, MySqlPool, Row as _};

pub(super) use self::programs::Dumping;
use super::database::in_time;
use super::folder::Entry;
use crate::address::{self, DatabaseUrl};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};

const IS_REPLICA: &str = "SELECT 'it is read-only, so probably a replica, which may lack commits' FROM DUAL \
     WHERE CAST(@@GLOBAL.read_only AS CHAR) NOT IN ('0', 'OFF')";

const A_TABLE: &str =
    "SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE() LIMIT 1";

const MARK: &str = concat!(
    "SELECT table_comment FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '",
    restore_mark!(),
    "'"
);

/// A snapshot does not cover definitions. So these must be the same before and after a dump.
const DEFINITIONS: &str = "\
SELECT CONCAT_WS(' ', 'the table', table_name, 'of', create_time) FROM information_schema.tables WHERE table_schema = DATABASE()
UNION ALL SELECT CONCAT_WS(' ', 'the column', ordinal_position, column_name, column_type, 'of', table_name)
FROM information_schema.columns WHERE table_schema = DATABASE()";

/// Without one of these rights on the whole database, the dump programs leave objects out in silence.
const RIGHTS: [&str; 5] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "EXECUTE"];

/// The two servers have different programs, and neither loads every dump of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ServerKind {
    Mariadb,
    Mysql,
}

/// What the manifest says of such a database.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Original {
    pub(super) kind: ServerKind,
    database: String,
    /// That of its marker tables, if it has those.
    identity: Option<String>,
}

pub(super) struct Mysql {
    pub(super) name: ResourceName,
    pub(super) kind: ServerKind,
    options: MySqlConnectOptions,
    pool: MySqlPool,
    resource: MysqlResource,
}

impl Mysql {
    pub(super) async fn connect(name: &str, url: &LogUrl) -> Result<Self, Failure> {
        let options = match address::of_database(Some(url.reveal().to_owned()), None)? {
            Some(DatabaseUrl::Mysql(options)) if options.get_database().is_some() => *options,
            _ => return Err(Failure::usage(format!("the URL of {name} names no database"))),
        };
        let pool = MySqlPoolOptions::new().connect_lazy_with(options.clone().disable_statement_logging());
        let invalid = |error| Failure::usage(format!("{name} is invalid")).because(&error);
        let resource = MysqlResource::new(name, pool.clone()).map_err(invalid)?;
        let version = in_time(async {
            sqlx::raw_sql("SELECT VERSION()").fetch_one(&mut options.connect().await?).await
        });
        let version = version.await.and_then(|row| row.try_get_unchecked::<String, _>(0));
        let version = version.cannot_connect(format!("cannot connect to {name}"))?;
        let kind = if version.contains("MariaDB") { ServerKind::Mariadb } else { ServerKind::Mysql };

        let database =
            Self { name: pactum::Resource::name(&resource).clone(), kind, options, pool, resource };
        match database.text(IS_REPLICA).await? {
            None => Ok(database),
            Some(problem) => {
                Err(refused(format!("{name} cannot be used"), "give the URL of its primary").cause(problem))
            }
        }
    }

    fn database(&self) -> &str {
        self.options.get_database().unwrap_or_default()
    }

    /// Whether both URLs name one database in the same way.
    pub(super) fn is(&self, other: &Self) -> bool {
        let place =
            |it: &Self| (it.options.get_host().to_owned(), it.options.get_port(), it.database().to_owned());
        place(self) == place(other)
    }

    /// The first column of each row. Names and values in the statement must be quoted already.
    async fn texts(&self, sql: &str) -> Result<Vec<String>, Failure> {
        let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&self.pool).await;
        let texts = rows.and_then(|rows| rows.iter().map(|row| row.try_get_unchecked(0)).collect());
        texts.context(format!("a statement in {} has failed", self.name))
    }

    async fn text(&self, sql: &str) -> Result<Option<String>, Failure> {
        Ok(self.texts(sql).await?.pop())
    }

    pub(super) async fn prepared(&self) -> Result<Prepared, SnapshotError> {
        let names = self.resource.prepared_names().await;
        let names = names.map_err(|error| SnapshotError::Reader(format!("{}: {error}", self.name)))?;
        Ok(names.into_iter().map(|name| (self.name.clone(), name)).collect())
    }

    /// The identity of the marker tables in a database of its server. `None` if this login sees none.
    async fn identity_of(&self, database: &str) -> Option<String> {
        let ask =
            format!("SELECT LOWER(HEX(identity)) FROM `{}`.pactum_marker_floor", database.replace('`', "``"));
        self.text(&ask).await.ok()?
    }

    pub(super) async fn original(&self) -> Original {
        let identity = self.identity_of(self.database()).await;
        Original { kind: self.kind, database: self.database().to_owned(), identity }
    }

    /// Whether this database has a committed branch. A restored copy has the same identity, but not the later markers.
    pub(super) async fn has(&self, branch: &PreparedName, anchor: &str) -> Result<bool, Failure> {
        if !self.identity_of(self.database()).await.is_some_and(|identity| anchor.starts_with(&identity)) {
            return Ok(false);
        }
        let is_missing = self.resource.lacks_marker(branch).await;
        Ok(!is_missing.context(format!("cannot read the markers of {}", self.name))?)
    }

    pub(super) async fn definitions(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.texts(DEFINITIONS).await?.into_iter().collect())
    }

    pub(super) async fn check_rights(&self) -> Result<(), Failure> {
        let mut granted = Vec::new();
        for grant in self.texts("SHOW GRANTS").await? {
            let parts = grant.strip_prefix("GRANT ").and_then(|rest| rest.split_once(" ON "));
            let Some((rights, (pattern, _))) =
                parts.and_then(|(rights, on)| Some((rights, on.split_once(".* TO ")?)))
            else {
                continue;
            };
            let pattern = hex::encode(if pattern == "*" { "%" } else { pattern.trim_matches(['`', '"']) });
            let covers = format!("SELECT 'yes' FROM DUAL WHERE CAST(DATABASE() AS BINARY) LIKE x'{pattern}'");
            if self.text(&covers).await?.is_some() {
                granted.extend(rights.split(", ").map(str::to_owned));
            }
        }
        let lacks = |right: &&str| !granted.iter().any(|it| it == right || it == "ALL PRIVILEGES");
        let missing: Vec<&str> = RIGHTS.into_iter().filter(lacks).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let cure = format!("GRANT {} ON {}.* to its login", missing.join(", "), self.database());
        Err(refused(format!("a dump of {} would lack what its login cannot see", self.name), cure))
    }

    pub(super) async fn refuse_unfinished(&self) -> Result<(), Failure> {
        let Some(_) = self.text(MARK).await? else { return Ok(()) };
        Err(refused(format!("the restore of {} is unfinished", self.name), "restore into new databases"))
    }

    pub(super) async fn check_empty(&self) -> Result<(), Failure> {
        let Some(table) = self.text(A_TABLE).await? else { return Ok(()) };
        let problem = format!("the database for {} is not empty: it has the table {table}", self.name);
        Err(refused(problem, "create new databases; nothing was changed"))
    }

    /// Refuses an original on this server, where a URL that was not changed would go on writing.
    pub(super) async fn check_gone(&self, original: &Original) -> Result<(), Failure> {
        let Original { database, identity, .. } = original;
        if database == self.database() || identity.is_none() || self.identity_of(database).await != *identity
        {
            return Ok(());
        }
        let cure =
            "drop it or move its tables, so that an old URL fails; or use --as copy. Nothing was changed";
        Err(refused(
            format!("the original database {database} is still on the server of {}", self.name),
            cure,
        ))
    }

    /// Of two restores at once, one fails here.
    pub(super) async fn set_mark(&self) -> Result<(), Failure> {
        self.texts(concat!("CREATE TABLE ", restore_mark!(), " (one int PRIMARY KEY)")).await.map(drop)
    }

    async fn mark_as_loaded(&self, file: &Entry) -> Result<(), Failure> {
        self.texts(&format!("ALTER TABLE {} COMMENT = '{}'", restore_mark!(), file.sha256)).await.map(drop)
    }

    pub(super) async fn check_loaded(&self, file: &Entry) -> Result<(), Failure> {
        if self.text(MARK).await?.as_ref() == Some(&file.sha256) {
            return Ok(());
        }
        let problem = format!("`pactum backup restore` has not loaded this backup into {}", self.name);
        Err(refused(problem, "check its URL, or restore into new databases; nothing was changed"))
    }

    pub(super) async fn remove_mark(&self) -> Result<(), Failure> {
        self.texts(concat!("DROP TABLE IF EXISTS ", restore_mark!())).await.map(drop)
    }
}

fn refused(problem: String, cure: impl Into<String>) -> Failure {
    Failure::new(Exit::Refused, problem).next(cure.into())
}
