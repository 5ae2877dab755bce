//! The suite of all ways, on each way.
//!
//! Some situations always run on every way. Another part is left to `tests/full` where a way shares the code in question with
//! one that always runs it. Random programs test how statements and values reach a database, programs side by side test the
//! order of commits, and cuts test what follows the loss of a connection.

use pactum_tests::ways::{self, Way};

macro_rules! part {
    (always $part:ident $way:ident $(#[$ignore:meta])?) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[$ignore])?
        async fn $part() {
            Box::pin(ways::$part(Way::$way)).await;
        }
    };
    (full cuts $way:ident) => {
        part!(always cuts $way #[ignore = "tests/full cuts"]);
    };
    (full $part:ident $way:ident) => {
        part!(always $part $way #[ignore = "tests/full ways"]);
    };
}

macro_rules! suite {
    ($($name:ident: $way:ident $random_programs:ident $side_by_side:ident $cuts:ident;)*) => {$(
        mod $name {
            use super::{Way, ways};

            part!(always situations $way);
            part!(always ordinary_transactions $way);
            part!($random_programs random_programs $way);
            part!($side_by_side side_by_side $way);
            part!($cuts cuts $way);
        }
    )*};
}

suite! {
    //                             random programs  side by side     cuts
    connection:     Connection     always           always           always;
    at_commit:      AtCommit       always           always           always;
    embedded:       Embedded       full             full             full;
    last_branch:    LastBranch     full             always           always;
    last_at_commit: LastAtCommit   full             full             full;
    mariadb:        MariaDb        always           always           always;
    majority:       Majority       full             full             full;
    http:           Http           full             always           full;
    python:         Python         always           always           always;
    tokio_postgres: TokioPostgres  always           full             full;
    sea_orm:        SeaOrm         full             full             full;
    diesel:         Diesel         full             full             full;
    gateway:        Gateway        always           always           always;
    journal:        Journal        full             full             always;
    messages:       Messages       always           full             full;
    owned:          Owned          full             full             always;
    handle:         Handle         always           always           always;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_through_outages() {
    Box::pin(ways::through_outages()).await;
}

/// With one thread, two calls at once always overlap.
#[tokio::test]
async fn combined_programs() {
    Box::pin(ways::combined_programs()).await;
}

#[test]
fn the_manual_has_the_table_of_ways_and_situations() {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/evidence/evidence.md"))
            .unwrap();
    assert!(manual.contains(&ways::table()), "docs/evidence/evidence.md should contain:\n{}", ways::table());
}
