//! Sets and removes the mark that keeps Pactum out of a database during a restore ([`pactum_guards::restore`]).

use pactum_guards::restore_mark;

use super::database::Database;
use super::system::System;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

const LACKS_RIGHT: &str =
    "SELECT current_user::text WHERE NOT has_database_privilege(current_database(), 'CREATE')";

/// Of two restores at once, one fails here.
const SET: &str = concat!("CREATE SCHEMA ", restore_mark!());

const COMMENT: &str =
    concat!("SELECT obj_description(to_regnamespace('", restore_mark!(), "'), 'pg_namespace')");

const REMOVE: &str = concat!("SET synchronous_commit = on; DROP SCHEMA IF EXISTS ", restore_mark!());

/// The log comes first, since nothing commits without it.
pub(super) async fn set(system: &mut System, output: &Output) -> Result<(), Failure> {
    for database in system.distinct() {
        if let Some(role) = database.text(LACKS_RIGHT).await? {
            output.note(format_args!(
                "warning: {} is not marked as unfinished, since {role} may not create a schema there",
                database.name
            ));
        } else if let Err(failure) = database.text(SET).await {
            if !database.is_unfinished().await? {
                return Err(failure);
            }
            let problem = format!("another restore into {} has begun", database.name);
            return Err(Failure::new(Exit::Refused, problem).next("let it end, or give other databases"));
        }
    }
    for database in &system.mysql {
        database.set_mark().await?;
    }
    Ok(())
}

/// Notes that the restore with this fingerprint is whole. Settling changes rows, so a repetition could not compare them again.
pub(super) async fn set_whole(log: &mut Database, fingerprint: &str) -> Result<(), Failure> {
    if log.text(LACKS_RIGHT).await?.is_none() {
        let mark = restore_mark!();
        log.run(format!("CREATE SCHEMA IF NOT EXISTS {mark}; COMMENT ON SCHEMA {mark} IS '{fingerprint}'"))
            .await?;
    }
    Ok(())
}

pub(super) async fn is_whole(log: &mut Database, fingerprint: &str) -> Result<bool, Failure> {
    Ok(log.text(COMMENT).await?.as_deref() == Some(fingerprint))
}

/// The log comes last.
pub(super) async fn remove(system: &mut System) -> Result<(), Failure> {
    for database in &system.mysql {
        database.remove_mark().await?;
    }
    for database in system.distinct().into_iter().rev() {
        database.text(REMOVE).await?;
    }
    Ok(())
}
