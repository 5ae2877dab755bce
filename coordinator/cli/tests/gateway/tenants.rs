//! A database for each tenant. `tests/full tenants` has 500 of them, with restarts and a failover.

use std::time::Duration;

use pactum_test_kit::Psql as _;
use pactum_test_kit::Sql as _;
use pactum_timers::Timer;
use pactum_timers::gateway::{LOOK_EVERY, LOOK_WITHIN};
use sqlx::{Connection as _, PgConnection};

use super::{ORDER, Shop, url};
use crate::support::{Folder, Ran, Running, gateway_on, psql, until};

const OWN_SESSIONS: &str = "pg_stat_activity WHERE application_name = 'pactum-gateway'";

struct Tenants {
    gateway: Running,
    shop: Shop,
    /// Has the file `databases`.
    directory: Folder,
}

impl Tenants {
    /// Makes the databases `t0`, `t1` and so on, and starts a gateway whose file has these and some more lines.
    fn start(count: usize, more: impl Fn(&Shop) -> String) -> Self {
        Self::start_with(&[], count, more)
    }

    fn start_with(timers: &[(Timer, Duration)], count: usize, more: impl Fn(&Shop) -> String) -> Self {
        let shop = Shop::with(&[("max_connections", "44")]);
        let mut lines = vec![more(&shop)];
        for name in (0..count).map(|number| format!("t{number}")) {
            shop.0.copy_database("orders", &name).unwrap();
            lines.push(line(&shop, &name));
        }
        let directory = Folder::new();
        directory.write("databases", lines.concat());
        Self { gateway: serve(&shop, &directory, timers), shop, directory }
    }

    fn restart(&mut self) {
        self.gateway.child.kill().unwrap();
        self.gateway = serve(&self.shop, &self.directory, &[]);
    }

    /// A statement that prepares a branch of which the gateway has never heard, of a transaction that has aborted.
    fn prepare_unknown_branch(&self) -> String {
        let begun = ["BEGIN", "SELECT pactum.begin()", "SHOW pactum.branch", "ROLLBACK"];
        let shown = self.shop.through(&self.gateway, "t0", &begun).stdout;
        let (transaction, _) = shown.lines().last().unwrap().rsplit_once(':').unwrap();
        format!("BEGIN; {}; PREPARE TRANSACTION '{transaction}:0000000000000007'", ORDER[2])
    }

    fn leave_branch_in(&self, database: &str) {
        psql(&self.shop.0, &self.shop.url(database), &[&self.prepare_unknown_branch()]).exits(0);
    }

    fn edit(&self, old: &str, new: &str) {
        self.directory.write("databases", self.directory.read("databases").replacen(old, new, 1));
    }

    fn order(&self, name: &str) -> Ran {
        self.shop.through(&self.gateway, name, &ORDER)
    }

    fn until_health_says(&self, text: &str) {
        until(text, || self.gateway.monitor("/health/ready").body.contains(text));
    }
}

fn serve(shop: &Shop, directory: &Folder, timers: &[(Timer, Duration)]) -> Running {
    let options = ["--set=timeout_default=5min", "--database-file", &directory.file("databases")];
    Running::start(gateway_on(&shop.url("stock"), &[]).args(options).envs([pactum_timers::variable(timers)]))
}

fn line(shop: &Shop, name: &str) -> String {
    format!("{name}={}\n", shop.url(name))
}

#[test]
fn idle_databases_need_no_sessions_and_are_still_recovered() {
    let tenants = Tenants::start(24, |_| String::new());
    // The server allows 44 connections.
    assert!((1..=13).contains(&tenants.shop.0.count("postgres", OWN_SESSIONS)));
    for number in 0..24 {
        tenants.order(&format!("t{number}")).exits(0);
    }
    until("few sessions", || tenants.shop.0.count("postgres", "pg_stat_activity WHERE usename = 'me'") <= 10);

    let server = &tenants.shop.0;
    tenants.leave_branch_in("t7");
    until("its end", || tenants.shop.0.count("postgres", "pg_prepared_xacts") == 0);
    assert_eq!(tenants.shop.0.count("t7", "orders"), 1);

    let watched = "SELECT min(datname) FROM pg_stat_activity WHERE datname ~ '^t' AND query ~ 'pg_locks'";
    let watched = until("the session that watches", || {
        server.psql("postgres", watched).ok().filter(|it| !it.trim().is_empty())
    });
    until("its database is dropped", || server.psql("postgres", &format!("DROP DATABASE {watched}")).ok());
    tenants.until_health_says(&format!("cannot use {}:", watched.trim()));
    assert_eq!(tenants.gateway.monitor("/health/ready").status, 200);
}

#[test]
fn a_broken_tenant_and_a_malformed_line_are_shown_and_stop_no_other() {
    let tenants = Tenants::start(4, |shop| line(shop, "late") + "nonsense\n");
    tenants.order("t0").exits(0);
    tenants.until_health_says("line 2");
    assert!(tenants.gateway.monitor("/metrics").body.contains("database_usable{database=\"late\"} 0"));
    until("operators see it", || tenants.gateway.ask(&["status"]).stdout.contains("late cannot take part"));

    tenants.shop.0.copy_database("orders", "late").unwrap();
    tenants.edit("t1=", "t1 ");
    tenants.edit("nonsense\n", &line(&tenants.shop, "orders"));
    for name in ["late", "orders", "t1"] {
        until(name, || tenants.order(name).status.success());
    }
}

#[tokio::test]
async fn a_database_that_is_removed_or_moved_first_ends_its_branches() {
    let tenants = Tenants::start(4, |_| String::new());
    let shop = &tenants.shop;
    let mut root = PgConnection::connect(&url(tenants.gateway.port(), "t0")).await.unwrap();
    let mut local = root.begin().await.unwrap();
    let context: String = sqlx::query_scalar(ORDER[1]).fetch_one(&mut *local).await.unwrap();
    for name in ["t1", "t2"] {
        let work = ["BEGIN", &format!("SELECT pactum.join('{context}')"), ORDER[2], "COMMIT"];
        let branch = shop.through(&tenants.gateway, name, &work).stdout;
        sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut *local).await.unwrap();
    }
    tenants.edit(&line(shop, "t1"), "");
    tenants.edit(&shop.url("t2"), &shop.url("orders"));
    for name in ["t1", "t2"] {
        tenants.until_health_says(&format!("{name} was removed or moved"));
        tenants.order(name).fails();
    }
    local.commit().await.unwrap();
    until("t1 is gone", || tenants.order("t1").stderr.contains("has no database"));
    until("t2 has moved", || tenants.order("t2").status.success());
    assert_eq!(["t1", "t2", "orders"].map(|name| tenants.shop.0.count(name, "orders")), [1, 1, 1]);
    assert!(!tenants.gateway.monitor("/metrics").body.contains("\"t1\""));
}

#[test]
fn a_last_line_needs_no_newline() {
    let mut tenants = Tenants::start(1, |_| String::new());
    let first = line(&tenants.shop, "t0");
    tenants.edit(&first, &format!("{first}orders_eu={}", tenants.shop.url("orders")));
    until("it is served", || tenants.order("orders_eu").status.success());

    tenants.restart();
    until("it is served again", || tenants.order("orders_eu").status.success());
}

#[test]
fn branches_of_a_line_that_has_never_worked_are_not_forgotten() {
    let broken = |shop: &Shop| {
        let refused = (line(shop, "orders") + &line(shop, "typo")).replace("secret", "wrong");
        refused + "nowhere=postgres://me@%2Fno%2Fsuch%2Fdirectory/nowhere\n"
    };
    let mut tenants = Tenants::start(1, broken);
    tenants.leave_branch_in("orders");
    tenants.edit(&broken(&tenants.shop), "");
    for name in ["typo", "nowhere"] {
        until(name, || tenants.order(name).stderr.contains("has no database"));
    }
    tenants.until_health_says("orders was removed or moved");

    tenants.restart();
    tenants.until_health_says("stay prepared in database orders");
    tenants.gateway.ask(&["check"]).fails().prints("stay prepared in database orders");
}

#[tokio::test]
async fn a_database_with_a_branch_keeps_the_session_that_ends_it() {
    let tenants = Tenants::start(12, |_| String::new());
    let mut root = PgConnection::connect(&url(tenants.gateway.port(), "t0")).await.unwrap();
    let mut local = root.begin().await.unwrap();
    for statement in [ORDER[1], ORDER[2]] {
        sqlx::query(statement).execute(&mut *local).await.unwrap();
    }
    tenants.shop.0.sql("postgres", "ALTER DATABASE t0 CONNECTION LIMIT 0");
    for number in 1..12 {
        tenants.order(&format!("t{number}")).exits(0);
    }
    until("few sessions", || tenants.shop.0.count("postgres", OWN_SESSIONS) <= 6);
    local.commit().await.unwrap();
    until("the order", || tenants.shop.0.count("t0", "orders") == 1);
}

/// All databases of a server are monitored through one of them, so a neighbour whose login hangs can cause this.
#[test]
fn a_database_takes_transactions_although_the_monitoring_of_its_server_is_late() {
    let timers = [(LOOK_WITHIN, Duration::ZERO), (LOOK_EVERY, Duration::from_secs(1))];
    let tenants = Tenants::start_with(&timers, 4, |_| String::new());
    tenants.until_health_says("cannot use t2: it does not answer");
    tenants.order("t2").exits(0);
}

#[tokio::test]
async fn clients_share_one_try_of_a_login_that_hangs() {
    let tenants = Tenants::start(4, |_| String::new());
    let mut clients = Vec::new();
    for _ in 0..20 {
        clients.push(PgConnection::connect(&url(tenants.gateway.port(), "t3")).await.unwrap());
    }
    let end = format!("SELECT pg_terminate_backend(pid) FROM {OWN_SESSIONS} AND datname = 't3'");
    // The gateway tries such a login again and again.
    for statement in ["ALTER DATABASE t3 CONNECTION LIMIT 0", &end] {
        tenants.shop.0.sql("postgres", statement);
    }
    tenants.until_health_says("cannot use t3");
    let tries = clients.iter_mut().map(|client| async move {
        let mut local = client.begin().await.unwrap();
        let refused = sqlx::query(ORDER[1]).execute(&mut *local).await.unwrap_err().to_string();
        assert!(!refused.contains("are in use"), "{refused}");
    });
    futures::future::join_all(tries).await;
    tenants.order("t0").exits(0);
}

#[tokio::test]
async fn clients_that_fill_the_server_do_not_keep_a_branch_prepared() {
    let tenants = Tenants::start(12, |_| String::new());
    let (address, prepare) = (url(tenants.gateway.port(), "t0"), tenants.prepare_unknown_branch());
    let mut direct = PgConnection::connect(&tenants.shop.url("t7")).await.unwrap();
    let is_full = tokio::sync::Notify::new();
    let take_every_place = async {
        let mut clients = Vec::new();
        loop {
            if let Ok(client) = PgConnection::connect(&address).await {
                clients.push(client);
            } else {
                is_full.notify_one();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    };
    let recovery = async {
        is_full.notified().await;
        direct.run(&prepare).await;
        direct.run("BEGIN; SET LOCAL lock_timeout = '2min'; LOCK orders").await;
    };
    tokio::select! {
        () = take_every_place => {}
        () = recovery => {}
    }
}
