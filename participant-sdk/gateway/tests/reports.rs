//! Tests the problems that a gateway reports to operators about its *tenants*, which are the databases that it serves.

use std::time::Duration;

use pactum::Pactum;
use pactum_gateway::{Gateway, Options};
use pactum_proto::v1::Concern::{Critical, Warning};
use pactum_proto::v1::problems_service_client::ProblemsServiceClient;
use pactum_proto::v1::{self, Concern};
use pactum_test_kit::Psql as _;
use pactum_test_kit::wait::until;
use pactum_timers::coordinator::FAILURES_SPAN;
use pactum_timers::sdk::PROBE_TRUSTED;

use crate::client::Client;
use crate::stand::{as_given, listen, start_server};

/// The test needs more than three databases on one server. Only then does the gateway watch all of them through one
/// shared connection, and seldom connect to an idle one, which makes a problem there harder to notice.
const TENANTS: [&str; 5] = ["t0", "t1", "t2", "t3", "t4"];

/// A customer's value, which no problem may show.
const CARD: &str = "4111-1111";

const FULL_DISK: &str = "CREATE TABLE items (id int); GRANT ALL ON items TO PUBLIC; \
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'; \
    CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON items INITIALLY DEFERRED FOR EACH ROW WHEN (new.id > 0) EXECUTE FUNCTION fail()";

const OLD_MESSAGE: &str = "GRANT USAGE ON SCHEMA pactum_participant TO app; \
    GRANT SELECT ON ALL TABLES IN SCHEMA pactum_participant TO app; \
    INSERT INTO pactum_participant.outbox (destination, id, topic, body, created_at) \
    VALUES ('mail', gen_random_uuid(), 'sold', '', now() - interval '1 min')";

/// Repeats `work` until the coordinator lists exactly the `expected` problems. Each is given as the name of a resource, its
/// severity, and some words that its cause must contain.
async fn until_listed(admin: &str, expected: &[(&str, Concern, &str)], mut work: impl AsyncFnMut()) {
    let check = async || {
        work().await;
        let mut client = ProblemsServiceClient::connect(admin.to_owned()).await.unwrap();
        let request = v1::GetOverviewRequest { look_anew: true, ..v1::GetOverviewRequest::default() };
        let all = client.get_overview(request).await.unwrap().into_inner().problems;
        assert!(!format!("{all:?}").contains(CARD), "{all:?}");

        let is_listed = |(name, concern, words): &(&str, Concern, &str)| {
            all.iter().any(|it| it.part == *name && it.concern() == *concern && it.cause.contains(words))
        };
        if all.len() == expected.len() && expected.iter().all(is_listed) { Ok(()) } else { Err(all) }
    };
    Box::pin(until("the problems", check)).await;
}

async fn order(client: &mut Client, id: i32) -> Vec<String> {
    client.begin().await;
    client.insert(id).await;
    client.ask("COMMIT").await
}

/// Begins a transaction, runs a statement that fails with this SQLSTATE, and rolls the transaction back.
async fn fail(client: &mut Client, sqlstate: &str) {
    client.begin().await;
    let raise = format!("RAISE SQLSTATE '{sqlstate}' USING MESSAGE = '{CARD}', TABLE = 'cards'");
    let answers = client.ask(&format!("DO $$BEGIN {raise}; END$$")).await;
    assert_eq!(answers[0], format!("E {sqlstate}"));
    client.ask("ROLLBACK").await;
}

#[tokio::test]
async fn an_unfit_tenant_failing_branches_and_a_missing_relay_are_reported_until_they_are_cured() {
    PROBE_TRUSTED.set(Duration::ZERO);
    FAILURES_SPAN.set(Duration::from_secs(1));
    let server = start_server();
    let sql = |database, sql: &str| drop(server.sql(database, sql));
    let urls = TENANTS.map(|name| server.create_database(name).unwrap());
    sql("t2", FULL_DISK);
    pactum::outbox::install(&sqlx::PgPool::connect_lazy(&urls[3]).unwrap()).await.unwrap();
    sql("t3", OLD_MESSAGE);

    let admin = pactum_process::free_address();
    let pactum = Pactum::embedded_strict_with(server.url("postgres")).admin(admin).start().await.unwrap();
    let (admin, host) = (format!("http://{admin}"), format!("localhost:{}", server.port()));
    let databases = TENANTS.map(|name| as_given(name, &format!("postgres://app:secret@{host}/{name}")));
    let gateway = Gateway::start(pactum, databases.into(), Options::default()).await.unwrap();
    let port = listen(&gateway).await;
    until("the start", async || gateway.problems().pop().map_or(Ok(()), Err)).await;

    sql("postgres", "ALTER DATABASE t4 SET default_transaction_read_only = on");
    let mut client = Client::log_in(port, "app", "t2").await.unwrap();
    let read_only = format!("at {host}: default_transaction_read_only is on");
    let three =
        [("t2", Critical, "SQLSTATE 53100"), ("t3", Critical, "no relay runs"), ("t4", Critical, &read_only)];
    until_listed(&admin, &three, async || assert_eq!(order(&mut client, 1).await, ["E 53100", "Z I"])).await;

    sql("postgres", "ALTER DATABASE t4 RESET ALL");
    sql("t3", "DELETE FROM pactum_participant.outbox");
    let cure = async |client: &mut Client| {
        until_listed(&admin, &[], async || assert_eq!(order(client, 0).await, ["C COMMIT", "Z I"])).await;
    };
    cure(&mut client).await;

    // Whatever a client's own errors are called, they only warn. A full disk pages.
    let mut mistaken = Client::log_in(port, "app", "t0").await.unwrap();
    let work = async || {
        for sqlstate in ["25006", "55000", "08P01", "XX000", "SO001"] {
            fail(&mut mistaken, sqlstate).await;
        }
        fail(&mut client, "53100").await;
    };
    until_listed(&admin, &[("t0", Warning, "login app"), ("t2", Critical, "table cards")], work).await;
    cure(&mut client).await;

    // Pactum's limit for lock waits pages, although pages that only read commit beside it.
    let mut holder = Client::log_in(port, "app", "t2").await.unwrap();
    holder.run("BEGIN; LOCK items").await;
    let blocked = async || {
        client.run("BEGIN").await;
        client.run("SELECT pactum.begin(2)").await;
        client.ask("TABLE items").await;
        client.ask("ROLLBACK").await;
        client.begin().await;
        assert_eq!(client.ask("COMMIT").await, ["C COMMIT", "Z I"]);
    };
    until_listed(&admin, &[("t2", Critical, "")], blocked).await;
    holder.run("ROLLBACK").await;
    cure(&mut client).await;

    // A connection limit pages only for a login that has taken part in a transaction.
    let mut other = Client::log_in(port, "other", "t2").await.unwrap();
    let refused = async || assert!(Client::log_in(port, "other", "t2").await.is_err());
    sql("postgres", "ALTER ROLE other CONNECTION LIMIT 0");
    until_listed(&admin, &[("t2", Warning, "too many connections")], refused).await;

    sql("postgres", "GRANT app TO other");
    fail(&mut other, "23505").await;
    until_listed(&admin, &[("t2", Critical, "SQLSTATE 53300")], refused).await;
    cure(&mut client).await;

    sql("postgres", "ALTER ROLE other NOLOGIN");
    until_listed(&admin, &[("t2", Warning, "login other from 127.0.0.1")], refused).await;
}
