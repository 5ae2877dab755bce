//! Pactum's settings of a database, such as `pactum.commit_order`. `pg_restore` sets them only in a database that it creates.

use super::database::Database;
use super::folder::Setting;
use crate::failure::{Context as _, Failure};
use crate::output::Output;

/// `$1` is the setting that describes the original's storage, and so must not be copied.
const READ: &str = "\
SELECT r.rolname::text, split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)
FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase LEFT JOIN pg_roles r ON r.oid = s.setrole,
     unnest(setconfig) setting
WHERE d.datname = current_database() AND setting ILIKE 'pactum.%' AND lower(split_part(setting, '=', 1)) <> $1";

/// `$1` role or NULL, `$2` name, `$3` value.
const STATEMENT: &str = "\
SELECT format('ALTER %sDATABASE %I SET %I = %L', 'ROLE ' || quote_ident($1) || ' IN ', current_database(), $2, $3)";

pub(super) async fn read(database: &mut Database) -> Result<Vec<Setting>, Failure> {
    let rows =
        sqlx::query_as(READ).bind(pactum_guards::durability::SETTING).fetch_all(&mut database.session).await;
    let rows: Vec<(Option<String>, String, String)> =
        rows.context(format!("cannot read the settings of {}", database.name))?;
    let setting = |(role, name, value)| Setting { database: database.name.to_string(), role, name, value };
    Ok(rows.into_iter().map(setting).collect())
}

/// Prints the statements that the login may not run.
pub(super) async fn restore(
    database: &mut Database,
    all: &[Setting],
    output: &Output,
) -> Result<(), Failure> {
    let present = read(database).await?;
    let name = database.name.to_string();
    for setting in all.iter().filter(|it| it.database == name && !present.contains(it)) {
        let statement =
            sqlx::query_scalar(STATEMENT).bind(&setting.role).bind(&setting.name).bind(&setting.value);
        let statement: String =
            statement.fetch_one(&mut database.session).await.context("cannot restore a setting")?;
        if let Err(failure) = database.run(statement.clone()).await {
            output.note(format_args!("warning: {}. Let an administrator run: {statement}", failure.line()));
        }
    }
    Ok(())
}
