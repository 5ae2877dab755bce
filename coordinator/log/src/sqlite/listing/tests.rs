//! Checks SQLite's query plans for pages.

use sqlx::{Connection as _, Row as _};
use tempfile::TempDir;

use super::super::file;
use super::*;

/// SCAN reads a whole table, SEARCH a range of a key. Only small tables may be scanned: the marks of incarnations, and
/// rows that were found already.
#[tokio::test]
async fn no_page_scans_the_log() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("log.db");
    let mut connection = file::connect(&path).await.unwrap();
    file::run_migrations(&mut connection).await.unwrap();
    for statement in [DECIDED, UNFINISHED_NEAR, UNFINISHED, UNDECIDED, sql::LIST_HEURISTICS] {
        let explain = sqlx::AssertSqlSafe(format!("EXPLAIN QUERY PLAN {statement}"));
        let plan = sqlx::raw_sql(explain).fetch_all(&mut connection).await.unwrap();
        let steps: Vec<String> = plan.iter().map(|step| step.get("detail")).collect();
        assert!(steps.iter().any(|step| step.starts_with("SEARCH ")), "{steps:#?}");
        let scanned: Vec<&str> = steps.iter().filter_map(|step| step.strip_prefix("SCAN ")).collect();
        let mut small = vec!["i", "o", "m", "page", "listed", "above"];
        // The 2000 newest rows keep the name of their table in the plan.
        if steps.iter().any(|step| ["CO-ROUTINE d", "MATERIALIZE d"].contains(&step.as_str())) {
            small.push("d");
        }
        for scan in &scanned {
            assert!(
                small.iter().any(|small| scan == small || scan.starts_with(&format!("{small} "))),
                "{steps:#?}"
            );
        }
    }
    connection.close().await.unwrap();
}
