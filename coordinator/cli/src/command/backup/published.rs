//! Refuses to restore tables into a database that would publish them.
//!
//! `pg_restore` creates the tables, the user's among them, so the statements cannot go through
//! [`pactum_guards::publications`]. A publication that the dump itself brings has no subscriber yet, and does not count.

use std::path::Path;

use super::database::Database;
use super::folder;
use super::target::Target;
use crate::exit::Exit;
use crate::failure::Failure;

/// The log's schema does not exist yet, so no publication names it.
const OF_ALL_TABLES: &str =
    "SELECT string_agg(quote_ident(pubname), ', ') FROM pg_catalog.pg_publication WHERE puballtables";

/// Asks `pg_depend`, because PostgreSQL 14 lacks the catalog of published schemas. Any publication counts if the database has
/// a subscriber, since the dump adds its tables to a publication of the same name.
const OF_ALL_TABLES_OR_A_SCHEMA: &str = "\
SELECT string_agg(quote_ident(p.pubname), ', ') FROM pg_catalog.pg_publication p
WHERE p.puballtables OR EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE database = current_database()) OR EXISTS (
    SELECT FROM pg_catalog.pg_depend d
    WHERE d.classid = to_regclass('pg_catalog.pg_publication_namespace') AND d.refclassid = p.tableoid AND d.refobjid = p.oid)";

/// Takes the log out of the file of a database.
const ONLY_THE_LOG: &str = r#"psql -Xc 'CREATE SCHEMA pactum' "$SUBSCRIBER" && pg_restore --schema=pactum"#;

/// Changes nothing.
pub(super) async fn check(target: &mut Target) -> Result<(), Failure> {
    let mut steps = Vec::new();
    for database in &mut target.system.databases {
        let file = folder::file(&target.from, database.name.as_str());
        steps.extend(step(database, OF_ALL_TABLES_OR_A_SCHEMA, &file, "pg_restore").await?);
    }
    if let Some(file) = target.separate_log() {
        let program = if target.manifest.log_in.is_some() { ONLY_THE_LOG } else { "pg_restore" };
        steps.extend(step(&mut target.system.logs[0], OF_ALL_TABLES, &file, program).await?);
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
    file: &Path,
    program: &str,
) -> Result<Option<String>, Failure> {
    let Some(publications) = database.text(question).await? else { return Ok(None) };
    let name = database.name.as_str();
    let file = file.display().to_string().replace('\'', r"'\''");
    Ok(Some(format!(
        "the database for {name} is published (by {publications}). Run this with the URL of each subscriber, as the owner \
         of its subscription:\n    {program} --schema-only --single-transaction --no-owner --no-acl --no-publications \
         --no-subscriptions --dbname \"$SUBSCRIBER\" -- '{file}'"
    )))
}
