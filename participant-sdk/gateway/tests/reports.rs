//! Tests the problems that a gateway reports to operators about its *tenants*, which are the databases that it serves.

use std::time::Duration;

use pactum::Pactum;
use pactum_gateway::{Gateway, Options};
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_test_kit::Psql as _;
use pactum_test_kit::wait::until;
use pactum_timers::coordinator::{FAILURES_CURED, FAILURES_SPAN};
use pactum_timers::sdk::FITNESS_TRUSTED;

use crate::client::Client;
use crate::stand::{as_given, listen, start_server};

/// The test needs more than three databases on one server. Only then does the gateway watch all of them through one
/// shared connection, and seldom connect to an idle one, which makes a problem there harder to notice.
const TENANTS: [&str; 5] = ["t0", "t1", "t2", "t3", "t4"];

const FULL_DISK: &str = "CREATE TABLE items (id int); GRANT ALL ON items TO PUBLIC; \
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'; \
    CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON items INITIALLY DEFERRED FOR EACH ROW WHEN (new.id > 0) EXECUTE FUNCTION fail()";

const OLD_MESSAGE: &str = "GRANT USAGE ON SCHEMA pactum_participant TO app; \
    GRANT SELECT ON ALL TABLES IN SCHEMA pactum_participant TO app; \
    INSERT INTO pactum_participant.outbox (destination, id, topic, body, created_at) \
    VALUES ('mail', gen_random_uuid(), 'sold', '', now() - interval '1 min')";

/// Waits until the coordinator reports exactly the `expected` critical problems. Each is given as the name of a
/// resource and some words that the problem's text must contain.
async fn until_reported(admin: &str, expected: &[(&str, &str)]) {
    let check = async || {
        let mut client = AdminServiceClient::connect(admin.to_owned()).await.unwrap();
        let mut all =
            client.get_waiting(v1::GetWaitingRequest::default()).await.unwrap().into_inner().waiting;
        all.retain(|it| it.concern() == v1::Concern::Critical);

        let is_listed = |(name, words): &(&str, &str)| {
            all.iter().any(|it| it.resources == [*name] && it.text.contains(words))
        };
        if all.len() == expected.len() && expected.iter().all(is_listed) { Ok(()) } else { Err(all) }
    };
    until("the reports", check).await;
}

async fn order(client: &mut Client, id: i32) -> Vec<String> {
    client.begin().await;
    client.insert(id).await;
    client.ask("COMMIT").await
}

/// Begins a transaction, runs a statement that fails with this SQLSTATE, and rolls the transaction back.
async fn fail(client: &mut Client, sqlstate: &str) {
    client.begin().await;
    let answers = client.ask(&format!("DO $$BEGIN RAISE SQLSTATE '{sqlstate}'; END$$")).await;
    assert_eq!(answers[0], format!("E {sqlstate}"));
    client.ask("ROLLBACK").await;
}

#[tokio::test]
async fn an_unfit_tenant_failing_branches_and_a_missing_relay_are_reported_until_they_are_cured() {
    FITNESS_TRUSTED.set(Duration::ZERO);
    FAILURES_CURED.set(Duration::ZERO);
    let server = start_server();
    let sql = |database, sql: &str| drop(server.sql(database, sql));
    let urls = TENANTS.map(|name| server.create_database(name).unwrap());
    sql("t2", FULL_DISK);
    pactum::outbox::install(&sqlx::PgPool::connect_lazy(&urls[3]).unwrap()).await.unwrap();
    sql("t3", OLD_MESSAGE);

    let admin = pactum_process::free_address();
    let pactum = Pactum::embedded_with(server.url("postgres")).admin(admin).start().await.unwrap();
    let (admin, host) = (format!("http://{admin}"), format!("localhost:{}", server.port()));
    let databases = TENANTS.map(|name| as_given(name, &format!("postgres://app:secret@{host}/{name}")));
    let gateway = Gateway::start(pactum, databases.into(), Options::default()).await.unwrap();
    let port = listen(&gateway).await;
    until("the start", async || gateway.problems().pop().map_or(Ok(()), Err)).await;

    sql("postgres", "ALTER DATABASE t4 SET default_transaction_read_only = on");
    let mut client = Client::log_in(port, "app", "t2").await.unwrap();
    for _ in 0..3 {
        assert_eq!(order(&mut client, 1).await, ["E 53100", "Z I"]);
    }
    let read_only = format!("at {host}: default_transaction_read_only is on");
    until_reported(&admin, &[("t2", "SQLSTATE 53100"), ("t3", "no relay runs"), ("t4", &read_only)]).await;

    sql("postgres", "ALTER DATABASE t4 RESET ALL");
    sql("t3", "DELETE FROM pactum_participant.outbox");
    assert_eq!(order(&mut client, 0).await, ["C COMMIT", "Z I"]);
    until_reported(&admin, &[]).await;

    // In `t0`, raise errors that a client can cause by its own mistakes, which must not be reported. In `t2`, raise
    // "disk full" (53100) in a statement, which must be reported.
    let mut mistaken = Client::log_in(port, "app", "t0").await.unwrap();
    for _ in 0..3 {
        for sqlstate in ["25006", "55000", "08P01", "XX000"] {
            fail(&mut mistaken, sqlstate).await;
        }
        fail(&mut client, "53100").await;
    }
    until_reported(&admin, &[("t2", "SQLSTATE 53100")]).await;

    // The login `other` counts only once it has taken part in a transaction.
    assert_eq!(order(&mut client, 0).await, ["C COMMIT", "Z I"]);
    let mut other = Client::log_in(port, "other", "t2").await.unwrap();
    let refuse = async |change| {
        sql("postgres", &format!("ALTER ROLE other {change}"));
        for _ in 0..3 {
            assert!(Client::log_in(port, "other", "t2").await.is_err());
        }
    };
    refuse("CONNECTION LIMIT 0").await;
    until_reported(&admin, &[]).await;

    sql("postgres", "GRANT app TO other");
    fail(&mut other, "23505").await;
    refuse("CONNECTION LIMIT 0").await;
    until_reported(&admin, &[("t2", "SQLSTATE 53300")]).await;

    assert_eq!(order(&mut client, 0).await, ["C COMMIT", "Z I"]);
    until_reported(&admin, &[]).await;
    refuse("NOLOGIN").await;
    tokio::time::sleep(FAILURES_SPAN.get()).await;
    refuse("NOLOGIN").await;
    until_reported(&admin, &[("t2", "SQLSTATE 28000")]).await;
}
