//! A verified backup, and the databases that it is restored into. All steps of a restore begin with this.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use sha2::{Digest as _, Sha256};

use super::database::Database;
use super::folder::{self, Entry, Manifest, Origin, Source};
use super::mysql::Mysql;
use super::system::{Places, System};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::typed;

pub(super) const BEGIN_AGAIN: &str =
    "the databases may be restored in part: drop and create them, and restore them again";

#[derive(Debug, Args)]
pub(super) struct RestoreOptions {
    /// The folder that `pactum backup dump` has written
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// What the restored system is for
    #[arg(long = "as", value_name = "PURPOSE")]
    purpose: Purpose,
    #[command(flatten)]
    places: Places,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Purpose {
    /// The original is gone
    Replacement,
    /// For tests, while the original goes on
    Copy,
}

pub(super) struct Target {
    pub(super) from: PathBuf,
    pub(super) manifest: Manifest,
    pub(super) purpose: Purpose,
    pub(super) system: System,
}

impl RestoreOptions {
    /// Refuses what does not fit the backup. Changes nothing.
    pub(super) async fn open(self, output: &Output) -> Result<Target, Failure> {
        let from = typed::meant(&self.from);
        let manifest = Manifest::verified(&from).await?;
        if !manifest.omitted.is_empty() {
            output.note(format_args!("warning: {}", manifest.summary(&from)));
        }
        let system = self.places.connect().await?;
        let mut target = Target { from, manifest, purpose: self.purpose, system };
        target.check_names()?;
        if target.purpose == Purpose::Replacement {
            target.check_gone().await?;
        }
        Ok(target)
    }
}

impl Target {
    pub(super) fn names(&self) -> Vec<String> {
        self.manifest.databases.iter().map(|entry| entry.name.clone()).collect()
    }

    /// The databases in MySQL or MariaDB, with their files.
    pub(super) fn in_mysql(&self) -> impl Iterator<Item = (&Mysql, &Entry)> {
        let entry =
            |database: &Mysql| self.manifest.databases.iter().find(|it| it.name == database.name.as_str());
        self.system.mysql.iter().filter_map(move |database| Some((database, entry(database)?)))
    }

    pub(super) fn file(&self, database: &Database) -> PathBuf {
        folder::file(&self.from, database.name.as_str())
    }

    /// The file that contains the log, if the backup has one.
    pub(super) fn log_file(&self) -> Option<PathBuf> {
        let own = self.manifest.log.as_ref().map(|entry| &entry.name);
        own.or(self.manifest.log_in.as_ref()).map(|name| folder::file(&self.from, name))
    }

    /// Whether the file of this database also contains the log.
    pub(super) fn had_log(&self, database: &Database) -> bool {
        self.manifest.log_in.as_deref() == Some(database.name.as_str())
    }

    /// The file with the log, unless the log arrives with the database in which it was, and by the same login.
    pub(super) fn separate_log(&self) -> Option<PathBuf> {
        let log = &self.system.logs[0];
        let holder = self.system.databases.iter().find(|it| self.had_log(it));
        let stays =
            holder.is_some_and(|it| it.is(log) && it.options.get_username() == log.options.get_username());
        self.log_file().filter(|_| !stays)
    }

    pub(super) fn source_of(&self, file: &Path) -> Option<&Source> {
        self.manifest.sources.get(file.file_stem()?.to_str()?)
    }

    /// Names this restore: its backup, its purpose and its databases.
    pub(super) async fn fingerprint(&mut self) -> Result<String, Failure> {
        let mut places = BTreeSet::new();
        for database in &mut self.system.databases {
            let identity = database.source().await?.identity;
            places.insert((database.name.to_string(), identity));
        }
        let parts = serde_json::json!([self.manifest.databases, self.purpose == Purpose::Copy, places]);
        Ok(hex::encode(Sha256::digest(parts.to_string())))
    }

    fn check_names(&self) -> Result<(), Failure> {
        let names = self.names();
        if self.system.names() != names.iter().map(String::as_str).collect() {
            return Err(Failure::usage(format!("the backup has the databases {}", names.join(", ")))
                .next("give --database NAME=URL for exactly these: they agree only with each other"));
        }
        for name in &names {
            let given = self.system.mysql.iter().find(|it| it.name.as_str() == name).map(|it| it.kind);
            if given != self.manifest.mysql.get(name).map(|it| it.kind) {
                return Err(Failure::usage(format!("{name} was dumped from another kind of server"))
                    .next("restore PostgreSQL, MySQL and MariaDB each to its own kind"));
            }
        }
        if self.log_file().is_some() && self.system.logs.len() > 1 {
            return Err(Failure::usage("the backup has a log for one server")
                .next("give one --log, and run `pactum log found` afterwards"));
        }
        Ok(())
    }

    /// Refuses an original that is still open on one of these servers. A URL that was not changed would go on writing there.
    async fn check_gone(&mut self) -> Result<(), Failure> {
        let still_open = |what: &str, origin: &Origin| {
            Failure::new(
                Exit::Refused,
                format!("the original {what} {} still accepts connections", origin.database),
            )
            .next("rename it, so that an old URL fails; or use --as copy. Nothing was changed")
        };
        for database in &self.system.mysql {
            for original in self.manifest.mysql.values() {
                database.check_gone(original).await?;
            }
        }
        let targets: Vec<Origin> = self.system.all().map(|it| it.origin()).collect();
        let old_log = self.manifest.log_origin.as_ref().filter(|it| **it != self.system.logs[0].origin());
        for database in self.system.all() {
            for origin in self.manifest.origins.iter().filter(|origin| !targets.contains(origin)) {
                if database.is_beside(origin).await? {
                    return Err(still_open("database", origin));
                }
            }
            if let Some(origin) = old_log
                && database.is_beside(origin).await?
                && may_have_log(database, origin).await
            {
                return Err(still_open("log in", origin));
            }
        }
        Ok(())
    }
}

/// The log's database may have other uses, and so remain when the log was dropped.
async fn may_have_log(beside: &Database, origin: &Origin) -> bool {
    let Ok(mut session) = beside.neighbour(&origin.database).await else { return true };
    let has_log = sqlx::query_scalar("SELECT to_regnamespace('pactum') IS NOT NULL");
    has_log.fetch_one(&mut session).await.unwrap_or(true)
}
