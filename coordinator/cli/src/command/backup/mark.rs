//! Sets and removes the mark that keeps Pactum out of a database during a restore ([`pactum_guards::restore`]).

use pactum_guards::restore_mark;

use super::database::Database;
use super::system::System;
use crate::failure::Failure;
use crate::output::Output;

const LACKS_RIGHT: &str =
    "SELECT current_user::text WHERE NOT has_database_privilege(current_database(), 'CREATE')";

/// Of two restores at once, one fails here.
const SET: &str = concat!("CREATE SCHEMA ", restore_mark!());

const SET_WHOLE: &str = concat!(
    "CREATE SCHEMA IF NOT EXISTS ",
    restore_mark!(),
    "; COMMENT ON SCHEMA ",
    restore_mark!(),
    " IS 'whole'"
);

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
        } else {
            database.text(SET).await?;
        }
    }
    Ok(())
}

/// Notes that the log has arrived whole. Settling changes its rows, so a repetition could not compare it again.
pub(super) async fn set_whole(log: &mut Database) -> Result<(), Failure> {
    if log.text(LACKS_RIGHT).await?.is_none() {
        log.text(SET_WHOLE).await?;
    }
    Ok(())
}

pub(super) async fn is_whole(log: &mut Database) -> Result<bool, Failure> {
    Ok(log.text(COMMENT).await?.as_deref() == Some("whole"))
}

/// The log comes last.
pub(super) async fn remove(system: &mut System) -> Result<(), Failure> {
    for database in system.distinct().into_iter().rev() {
        database.text(REMOVE).await?;
    }
    Ok(())
}
