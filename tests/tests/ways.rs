//! The suite of all ways, on each way.

use pactum_tests::ways::{self, Way};

macro_rules! suite {
    ($($name:ident: $way:ident $(#[$slow:meta])?),*) => {$(
        mod $name {
            use super::{Way, ways};

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn situations() {
                Box::pin(ways::situations(Way::$way)).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$slow])?
            async fn random_programs() {
                Box::pin(ways::random_programs(Way::$way)).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn side_by_side() {
                Box::pin(ways::side_by_side(Way::$way)).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$slow])?
            async fn cuts() {
                Box::pin(ways::cuts(Way::$way)).await;
            }
        }
    )*};
}

suite!(
    connection: Connection, at_commit: AtCommit, embedded: Embedded, mariadb: MariaDb, majority: Majority, http: Http,
    last_branch: LastBranch, last_at_commit: LastAtCommit, python: Python, tokio_postgres: TokioPostgres,
    gateway: Gateway, journal: Journal, messages: Messages,
    sea_orm: SeaOrm #[ignore = "tests/full ways"], diesel: Diesel #[ignore = "tests/full ways"]
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_through_outages() {
    Box::pin(ways::through_outages()).await;
}

#[test]
fn the_manual_has_the_table_of_ways_and_situations() {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/evidence.md")).unwrap();
    assert!(manual.contains(&ways::table()), "docs/evidence.md should contain:\n{}", ways::table());
}
