//! Gives Pactum's schemas the rights that they had in the original.
//!
//! `pg_restore` only adds grants. So the default privileges of the new database would open the log to the roles of an application.

use std::path::Path;

use super::contents::Contents;
use super::database::Database;
use crate::failure::{Context as _, Failure};
use crate::output::Output;

/// `$1` schema. The statements that take back what default privileges may have given. No row if the schema is missing.
const REVOKE: &str = "\
SELECT (SELECT coalesce(string_agg(DISTINCT format('REVOKE ALL ON %s FROM %s CASCADE;', object,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END), ' '), '')
        FROM (SELECT 'SCHEMA ' || n.nspname, n.nspowner, n.nspacl
              UNION ALL SELECT c.oid::regclass::text, relowner, relacl FROM pg_class c WHERE relnamespace = n.oid
        ) objects (object, owner, acl), aclexplode(acl)
        WHERE grantee <> owner AND grantee IN (SELECT (aclexplode(defaclacl)).grantee FROM pg_default_acl))
FROM pg_namespace n WHERE nspname = $1";

pub(super) async fn restore(
    database: &mut Database,
    file: &Path,
    schema: &str,
    output: &Output,
) -> Result<(), Failure> {
    let revoke =
        sqlx::query_scalar::<_, String>(REVOKE).bind(schema).fetch_optional(&mut database.session).await;
    let Some(revoke) = revoke.context(format!("cannot read the rights in {}", database.name))? else {
        return Ok(());
    };
    let contents = Contents::definitions(file).await?;
    database.revive().await?;
    // One message is one transaction.
    let statements = format!("{revoke} {}", contents.grants_in(schema));
    if !revoke.is_empty() {
        output.hint(format_args!("taking back what default privileges have granted in the schema {schema}"));
    }
    database.run(statements).await.map_err(|failure| {
        failure.next(
            "mend that and run `pactum backup settle`, which leaves the rights as they are with --no-owner",
        )
    })
}
