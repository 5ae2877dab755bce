//! Notices a migration that may have spoiled a dump.
//!
//! `pg_dump` reads rows as of the snapshot. But the server finds a table or a column by its present name, reads its present
//! file, and prints definitions and values with the present catalog. So a dump is right only if **no row of the catalog that
//! the snapshot sees was changed or deleted while `pg_dump` depended on it**. New rows do no harm, since no old one refers to
//! them.
//!
//! A row's version is the transaction that wrote it. That also shows a change that was undone again. VACUUM and ANALYZE write
//! in place, and keep the version.

use std::collections::BTreeMap;

use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _};

const CATALOGS: &str = include_str!("catalogs.sql");
const DEFINITIONS: &str = include_str!("definitions.sql");

/// The catalog's statistics are often far off, and nested loops would then take quadratic time.
const BEFORE: &str = "SAVEPOINT catalog; SET LOCAL jit = off; SET LOCAL enable_nestloop = off";

/// Releases the locks on the catalog. A VACUUM FULL would wait for them, `pg_dump` behind it, and this command for `pg_dump`.
const AFTER: &str = "ROLLBACK TO catalog";

/// Whether a column or a domain has a type like `regclass`, whose values are printed as the present names of objects.
const STORES_NAMES: &str = "\
SELECT EXISTS (SELECT FROM pg_type WHERE typnamespace = 'pg_catalog'::regnamespace AND typname ~ '^_?reg' AND oid IN (
    SELECT atttypid FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE oid >= 16384 AND relkind IN ('r', 'c')
    UNION ALL SELECT typbasetype FROM pg_type))";

/// The definitions of a database, as one transaction sees them.
#[derive(Default)]
pub(super) struct Catalog {
    /// By their oid, and the catalog in which that is unique.
    objects: BTreeMap<(i64, String), Object>,
    stores_names: bool,
}

#[derive(Default)]
struct Object {
    name: Option<Vec<u8>>,
    /// How many rows it has of each catalog and version.
    rows: BTreeMap<(String, Vec<u8>), i64>,
    /// Whether it can spoil rows even after `pg_dump` has locked the tables.
    is_unlocked: bool,
}

/// What `pg_dump` has done since the last comparison.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    /// It has locked the tables, and read all definitions.
    Definitions,
    /// It has copied the rows. A migration that has waited for its locks may have run since, and does no harm.
    Rows,
}

impl Catalog {
    /// The session must be in a transaction. The relations with the oids `without_rows` may be truncated.
    pub(super) async fn read(
        session: &mut PgConnection,
        only_schema: Option<&str>,
        without_rows: &[i64],
    ) -> sqlx::Result<Self> {
        session.execute(BEFORE).await?;
        let catalogs: String = session.fetch_one(CATALOGS).await?.try_get(0)?;
        let definitions = sqlx::query(AssertSqlSafe(DEFINITIONS.replace("{catalogs}", &catalogs)));
        let mut catalog = Self::default();
        for row in definitions.bind(only_schema).bind(without_rows).fetch_all(&mut *session).await? {
            let object = catalog.objects.entry((row.try_get("object")?, row.try_get("class")?)).or_default();
            object.rows.insert((row.try_get("catalog")?, row.try_get("version")?), row.try_get("rows")?);
            object.is_unlocked = row.try_get("is_unlocked")?;
            if let Some(name) = row.try_get("name")? {
                object.name = Some(name);
            }
        }
        catalog.stores_names = session.fetch_one(STORES_NAMES).await?.try_get(0)?;
        session.execute(AFTER).await?;
        Ok(catalog)
    }

    /// Names the oldest object whose change may have spoiled this stage.
    pub(super) fn changed(&self, now: &Self, stage: Stage) -> Option<String> {
        let ((oid, class), object) = self.objects.iter().find(|(id, then)| {
            let now = now.objects.get(id);
            match stage {
                Stage::Rows if !then.is_unlocked => {
                    self.stores_names && now.is_some_and(|now| now.name != then.name)
                }
                Stage::Rows | Stage::Definitions => !now.is_some_and(|now| now.has_all_rows_of(then)),
            }
        })?;
        let name =
            object.name.as_ref().map_or(oid.to_string(), |name| String::from_utf8_lossy(name).into_owned());
        Some(format!("{} ({class})", name.escape_debug()))
    }
}

impl Object {
    fn has_all_rows_of(&self, earlier: &Self) -> bool {
        earlier.rows.iter().all(|(version, count)| self.rows.get(version) == Some(count))
    }
}
