//! Tests that a participant reports the problems of its PostgreSQL database to operators, even while no transaction
//! uses that database.

use std::time::Duration;

use pactum::{Participant, PostgresResource, Resource as _};
use pactum_proto::v1;
use pactum_test_kit::{Psql as _, postgres};
use pactum_timers::sdk::{CHECK_TIMEOUT, PROBE_TRUSTED, RECHECK_INTERVAL};

use crate::participant::OWNER;
use crate::participant::coordinator::{Coordinator, Stream};
use crate::postgres_resource::bank::{Bank, resource, server, until};

struct Attached {
    coordinator: Coordinator,
    stream: Stream,
    registration: v1::Registration,
    _participant: Participant,
}

impl Attached {
    async fn start(resource: PostgresResource) -> Self {
        PROBE_TRUSTED.set(Duration::ZERO);
        RECHECK_INTERVAL.set(Duration::from_millis(50));

        let mut coordinator = Coordinator::start().await;
        let participant = coordinator.participant().resource(resource).start().await.unwrap();
        let (stream, mut hello) = coordinator.accept().await;
        stream.welcome(OWNER).await;
        Self { coordinator, stream, registration: hello.resources.remove(0), _participant: participant }
    }

    async fn problems(&mut self) -> Vec<v1::Waiting> {
        self.coordinator.problems(&mut self.stream, "bank").await
    }

    async fn until_reported(&mut self, words: &str) -> v1::Waiting {
        let find = async || self.problems().await.into_iter().find(|it| it.text.contains(words));
        until(words, find).await
    }

    async fn until_cured(&mut self) {
        until("the cure", async || self.problems().await.is_empty()).await;
    }
}

fn host_of(url: &str) -> &str {
    url.split(['@', '/']).nth(3).unwrap()
}

#[tokio::test]
async fn each_state_in_which_branches_fail_is_reported_until_it_is_cured() {
    let server = postgres::own(&[("max_prepared_transactions", "1")]);
    let url = server.create_database("shop").unwrap();
    let (host, sql) = (host_of(&url), |sql| drop(server.sql("shop", sql)));
    sql("CREATE ROLE app LOGIN PASSWORD 'secret'; GRANT CREATE ON DATABASE shop TO app");
    let shop = resource(&format!("postgres://app:secret@{host}/shop"));
    PostgresResource::install(shop.own_pool()).await.unwrap();

    let mut attached = Attached::start(shop).await;
    assert_eq!(attached.registration.settings["database_host"], host);
    assert_eq!(attached.problems().await, []);

    let xact_status = "EXECUTE ON FUNCTION pg_xact_status";
    let (revoke, grant) =
        (format!("REVOKE {xact_status} FROM PUBLIC"), format!("GRANT {xact_status} TO app"));
    for (fault, words, cure) in [
        ("BEGIN; PREPARE TRANSACTION 'other'", "take all slots", "ROLLBACK PREPARED 'other'"),
        (
            "ALTER ROLE app SET default_transaction_read_only = on",
            "read_only is on",
            "ALTER ROLE app RESET ALL",
        ),
        ("ALTER ROLE app NOLOGIN", "SQLSTATE 28000", "ALTER ROLE app LOGIN"),
        ("ALTER ROLE app CONNECTION LIMIT 0", "SQLSTATE 53300", "ALTER ROLE app CONNECTION LIMIT -1"),
        (&revoke, "may not use pg_xact_status", &grant),
        (
            "ALTER SCHEMA pactum_participant RENAME TO gone",
            "marker tables",
            "ALTER SCHEMA gone RENAME TO pactum_participant",
        ),
    ] {
        sql(fault);
        let problem = attached.until_reported(words).await;
        assert!(problem.text.starts_with(&format!("bank cannot take part at {host}: ")), "{problem:?}");
        assert_eq!(problem.kind, i32::from(v1::ReportKind::Database));
        assert_eq!(problem.concern(), v1::Concern::Critical);

        sql(cure);
        attached.until_cured().await;
    }

    server.set("fsync", "off").unwrap();
    attached.until_reported("fsync is off").await;
    server.set("fsync", "on").unwrap();
    attached.until_cured().await;

    server.set("max_prepared_transactions", "0").unwrap();
    server.restart().unwrap();
    attached.until_reported("max_prepared_transactions is 0").await;

    // Break the connection to the coordinator. The participant cannot register the database again while it cannot
    // prepare transactions, but must still report the problem.
    drop(attached.stream);
    let text = attached.coordinator.reported().await.text;
    assert!(text.starts_with(&format!("bank cannot take part at {host}: max_prepared")), "{text}");
}

#[tokio::test]
async fn a_probe_prepares_nothing_and_probes_that_wait_for_a_standby_do_not_pile_up() {
    let server = postgres::own(&[]);
    let shop = resource(&server.create_database("shop").unwrap());
    let mut attached = Attached::start(shop).await;
    server.set("synchronous_standby_names", "missing").unwrap();
    CHECK_TIMEOUT.set(Duration::from_secs(2));

    attached.until_reported("an earlier trial commit has not ended").await;
    let left = "SELECT (SELECT count(*) FROM pg_prepared_xacts), count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    assert_eq!(server.sql("shop", left).trim(), "0|1");

    server.set("synchronous_standby_names", "").unwrap();
    attached.until_cured().await;
}

#[tokio::test]
async fn a_login_that_fails_for_lack_of_room_is_no_verdict() {
    let bank = Bank::open().await;
    let (role, limited) = bank.stranger().await;
    assert_eq!(limited.why_unfit().await, Ok(None));

    bank.run(&format!("ALTER ROLE {role} CONNECTION LIMIT 0")).await;
    let error = limited.why_unfit().await.unwrap_err().to_string();
    assert!(error.starts_with("no connection"), "{error}");

    bank.run(&format!("ALTER ROLE {role} NOLOGIN")).await;
    assert!(limited.why_unfit().await.unwrap().unwrap().contains("28000"), "a refusal is one");
}

#[tokio::test]
async fn all_hosts_of_a_database_are_named() {
    let closed = pactum_process::Port::reserve().unwrap();
    let url = server().url("postgres");
    let hosts = format!("{},{}", closed.address(), host_of(&url));

    let options = sqlx::postgres::PgPoolOptions::new();
    let pool = pactum::follow_primary(options, &url.replace(host_of(&url), &hosts)).await.unwrap();
    assert_eq!(PostgresResource::new("bank", pool.clone()).unwrap().database_host(), Some(hosts));
    pool.close().await;
}

#[cfg(feature = "outbox")]
#[tokio::test]
async fn old_messages_are_critical_only_once_their_relay_has_been_away_for_long() {
    use v1::Concern;

    let bank = Bank::open().await;
    pactum::outbox::install(&bank.outside).await.unwrap();
    let mut attached = Attached::start(bank.restarted()).await;
    let mut expect = async |sql, concern, words: &str| {
        bank.run(sql).await;
        let [problem] = &attached.problems().await[..] else { panic!("not one problem after {sql}") };
        assert_eq!((problem.kind, problem.concern()), (v1::ReportKind::Messages.into(), concern), "{sql}");
        assert!(problem.text.contains(words) && !problem.text.contains("too large"), "{problem:?}");
    };

    let publish = "SELECT pactum_participant.publish('mail', 'sold', 'lamp'); \
        UPDATE pactum_participant.outbox SET created_at = now() - interval '1 h'";
    expect(publish, Concern::Critical, "no relay runs").await;

    let lease = pactum::Lease::acquire(&bank.outside, "pactum-relay:mail", crate::common::PATIENCE)
        .await
        .unwrap()
        .unwrap();
    expect("", Concern::None, "its relay is behind").await;
    lease.release().await.unwrap();
    expect("", Concern::None, "no relay runs").await;

    let killed = "UPDATE pactum_participant.lease SET until = now() - interval '1 min'";
    expect(killed, Concern::Critical, "no relay runs").await;
    let rejected = "UPDATE pactum_participant.outbox SET retry_at = 'infinity', error = 'too large'";
    expect(rejected, Concern::Warning, "1 rejected").await;
    expect(publish, Concern::Critical, "no relay runs").await;
}
