//! Refuses to restore tables into a database that would publish them.
//!
//! `pg_restore` creates the tables, the user's among them, so the statements cannot go through
//! [`pactum_guards::publications`]. A publication that the dump itself brings has no subscriber yet, and does not count.

use std::path::Path;

use super::database::Database;
use super::folder;
use super::system::System;
use crate::exit::Exit;
use crate::failure::Failure;

/// The log's schema does not exist yet, so no publication names it.
const OF_ALL_TABLES: &str =
    "SELECT string_agg(quote_ident(pubname), ', ') FROM pg_catalog.pg_publication WHERE puballtables";

/// Asks `pg_depend`, because PostgreSQL 14 lacks the catalog of published schemas.
const OF_ALL_TABLES_OR_A_SCHEMA: &str = "\
SELECT string_agg(quote_ident(p.pubname), ', ') FROM pg_catalog.pg_publication p
WHERE p.puballtables OR EXISTS (
    SELECT FROM pg_catalog.pg_depend d
    WHERE d.classid = to_regclass('pg_catalog.pg_publication_namespace') AND d.refclassid = p.tableoid AND d.refobjid = p.oid)";

/// Changes nothing. `has_log` says whether the backup in `from` has a log.
pub(super) async fn check(system: &mut System, from: &Path, has_log: bool) -> Result<(), Failure> {
    let mut steps = Vec::new();
    for database in &mut system.databases {
        steps.extend(step(database, OF_ALL_TABLES_OR_A_SCHEMA, from).await?);
    }
    if has_log {
        for log in &mut system.logs {
            steps.extend(step(log, OF_ALL_TABLES, from).await?);
        }
    }
    if steps.is_empty() {
        return Ok(());
    }
    let problem = "nothing was restored: the tables would be published, and a subscriber that lacks them stops applying \
                   all changes";
    let failure = steps.into_iter().fold(Failure::new(Exit::Refused, problem), Failure::cause);
    Err(failure.next("prepare the subscribers, and run the command again with --subscribers-ready"))
}

/// What to do for the subscribers of this database, if `question` finds publications there.
async fn step(
    database: &mut Database,
    question: &'static str,
    from: &Path,
) -> Result<Option<String>, Failure> {
    let Some(publications) = database.text(question).await? else { return Ok(None) };
    let name = database.name.as_str();
    let file = folder::file(from, name).display().to_string().replace('\'', r"'\''");
    Ok(Some(format!(
        "the database for {name} is published (by {publications}). Run this with the URL of each subscriber, as the owner \
         of its subscription:\n    pg_restore --schema-only --single-transaction --no-owner --no-acl --no-publications \
         --no-subscriptions --dbname \"$SUBSCRIBER\" -- '{file}'"
    )))
}
