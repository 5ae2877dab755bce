//! A database for each tenant. `tests/full tenants` has 500 of them, with restarts and a failover.

use std::path::{Path, PathBuf};

use sqlx::{Connection as _, PgConnection};
use tempfile::TempDir;

use super::{Gateway, Shop, gateway, url};
use crate::support::{assert_exit, run, stderr, stdout, until};

const ORDER: [&str; 4] =
    ["BEGIN", "SELECT pactum.begin()", "INSERT INTO orders (item) VALUES ('lamp')", "COMMIT"];

const OWN_SESSIONS: &str = "pg_stat_activity WHERE application_name = 'pactum-gateway'";

struct Tenants {
    gateway: Gateway,
    shop: Shop,
    file: PathBuf,
    _directory: TempDir,
}

impl Tenants {
    /// Makes the databases `t0`, `t1` and so on, and starts a gateway whose file has these and some more lines.
    fn start(count: usize, more: impl Fn(&Shop) -> String) -> Self {
        let shop = Shop::with(&[("max_connections", "44")]);
        let mut lines = vec![more(&shop)];
        for name in (0..count).map(|number| format!("t{number}")) {
            shop.0.copy_database("orders", &name).unwrap();
            lines.push(line(&shop, &name));
        }
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("databases");
        std::fs::write(&file, lines.concat()).unwrap();
        Self { gateway: serve(&shop, &file), shop, file, _directory: directory }
    }

    fn restart(&mut self) {
        self.gateway.child.kill().unwrap();
        self.gateway = serve(&self.shop, &self.file);
    }

    /// Prepares a branch of which the gateway has never heard, of a transaction that has aborted.
    fn leave_branch_in(&self, database: &str) {
        let begun = ["BEGIN", "SELECT pactum.begin()", "SHOW pactum.branch", "ROLLBACK"];
        let shown = stdout(&self.shop.psql(&url(self.gateway.port(), "t0"), &begun));
        let (transaction, _) = shown.lines().last().unwrap().rsplit_once(':').unwrap();
        let prepare = format!("PREPARE TRANSACTION '{transaction}:0000000000000007'");
        assert_exit(&self.shop.psql(&self.shop.url(database), &["BEGIN", ORDER[2], &prepare]), 0);
    }

    fn edit(&self, old: &str, new: &str) {
        let text = std::fs::read_to_string(&self.file).unwrap();
        std::fs::write(&self.file, text.replacen(old, new, 1)).unwrap();
    }

    fn order(&self, name: &str) -> std::process::Output {
        self.shop.psql(&url(self.gateway.port(), name), &ORDER)
    }

    fn count(&self, database: &str, rows: &str) -> usize {
        self.shop.0.psql(database, &format!("SELECT count(*) FROM {rows}")).unwrap().trim().parse().unwrap()
    }

    fn until_health_says(&self, text: &str) {
        until(text, || self.gateway.get("/health/ready").contains(text).then_some(()));
    }
}

fn serve(shop: &Shop, file: &Path) -> Gateway {
    let mut command = gateway(&["--log", &shop.url("stock"), "--admin-listen", "127.0.0.1:0"]);
    Gateway::start(command.args(["--set=timeout_default=5min", "--database-file"]).arg(file))
}

fn line(shop: &Shop, name: &str) -> String {
    format!("{name}={}\n", shop.url(name))
}

#[test]
fn idle_databases_need_no_sessions_and_are_still_recovered() {
    let tenants = Tenants::start(24, |_| String::new());
    // The server allows 44 connections.
    assert!((1..=13).contains(&tenants.count("postgres", OWN_SESSIONS)));
    for number in 0..24 {
        assert_exit(&tenants.order(&format!("t{number}")), 0);
    }
    until("few sessions", || {
        (tenants.count("postgres", "pg_stat_activity WHERE usename = 'me'") <= 10).then_some(())
    });

    let server = &tenants.shop.0;
    tenants.leave_branch_in("t7");
    until("its end", || (tenants.count("postgres", "pg_prepared_xacts") == 0).then_some(()));
    assert_eq!(tenants.count("t7", "orders"), 1);

    let watched = "SELECT min(datname) FROM pg_stat_activity WHERE datname ~ '^t' AND query ~ 'pg_locks'";
    let watched = until("the session that watches", || {
        server.psql("postgres", watched).ok().filter(|it| !it.trim().is_empty())
    });
    until("its database is dropped", || server.psql("postgres", &format!("DROP DATABASE {watched}")).ok());
    tenants.until_health_says(&format!("cannot use {}:", watched.trim()));
    assert!(tenants.gateway.get("/health/ready").ends_with("200"));
}

#[test]
fn a_broken_tenant_and_a_malformed_line_are_shown_and_stop_no_other() {
    let tenants = Tenants::start(4, |shop| line(shop, "late") + "nonsense\n");
    assert_exit(&tenants.order("t0"), 0);
    tenants.until_health_says("line 2");
    assert!(tenants.gateway.get("/metrics").contains("database_usable{database=\"late\"} 0"));
    let status = ["status", "--server", tenants.gateway.addresses["admin"].as_str().unwrap()];
    until("operators see it", || stdout(&run(&status)).contains("late cannot take part").then_some(()));

    tenants.shop.0.copy_database("orders", "late").unwrap();
    tenants.edit("t1=", "t1 ");
    tenants.edit("nonsense\n", &line(&tenants.shop, "orders"));
    for name in ["late", "orders", "t1"] {
        until(name, || tenants.order(name).status.success().then_some(()));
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
        let branch = stdout(&shop.psql(&url(tenants.gateway.port(), name), &work));
        sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut *local).await.unwrap();
    }
    tenants.edit(&line(shop, "t1"), "");
    tenants.edit(&shop.url("t2"), &shop.url("orders"));
    for name in ["t1", "t2"] {
        tenants.until_health_says(&format!("{name} was removed or moved"));
        assert!(!tenants.order(name).status.success());
    }
    local.commit().await.unwrap();
    until("t1 is gone", || stderr(&tenants.order("t1")).contains("has no database").then_some(()));
    until("t2 has moved", || tenants.order("t2").status.success().then_some(()));
    assert_eq!(["t1", "t2", "orders"].map(|name| tenants.count(name, "orders")), [1, 1, 1]);
    assert!(!tenants.gateway.get("/metrics").contains("\"t1\""));
}

#[test]
fn a_last_line_needs_no_newline() {
    let mut tenants = Tenants::start(1, |_| String::new());
    let first = line(&tenants.shop, "t0");
    tenants.edit(&first, &format!("{first}orders_eu={}", tenants.shop.url("orders")));
    until("it is served", || tenants.order("orders_eu").status.success().then_some(()));

    tenants.restart();
    until("it is served again", || tenants.order("orders_eu").status.success().then_some(()));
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
        until(name, || stderr(&tenants.order(name)).contains("has no database").then_some(()));
    }
    tenants.until_health_says("orders was removed or moved");

    tenants.restart();
    tenants.until_health_says("stay prepared in database orders");
    let checked = run(&["check", "--server", tenants.gateway.addresses["admin"].as_str().unwrap()]);
    assert!(stdout(&checked).contains("stay prepared in database orders"), "{}", stdout(&checked));
    assert!(!checked.status.success());
}

#[tokio::test]
async fn a_database_with_a_branch_keeps_the_session_that_ends_it() {
    let tenants = Tenants::start(12, |_| String::new());
    let mut root = PgConnection::connect(&url(tenants.gateway.port(), "t0")).await.unwrap();
    let mut local = root.begin().await.unwrap();
    for statement in [ORDER[1], ORDER[2]] {
        sqlx::query(statement).execute(&mut *local).await.unwrap();
    }
    tenants.shop.0.psql("postgres", "ALTER DATABASE t0 CONNECTION LIMIT 0").unwrap();
    for number in 1..12 {
        assert_exit(&tenants.order(&format!("t{number}")), 0);
    }
    until("few sessions", || (tenants.count("postgres", OWN_SESSIONS) <= 6).then_some(()));
    local.commit().await.unwrap();
    until("the order", || (tenants.count("t0", "orders") == 1).then_some(()));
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
        tenants.shop.0.psql("postgres", statement).unwrap();
    }
    tenants.until_health_says("cannot use t3");
    let tries = clients.iter_mut().map(|client| async move {
        let mut local = client.begin().await.unwrap();
        let refused = sqlx::query(ORDER[1]).execute(&mut *local).await.unwrap_err().to_string();
        assert!(!refused.contains("are in use"), "{refused}");
    });
    futures::future::join_all(tries).await;
    assert_exit(&tenants.order("t0"), 0);
}

#[tokio::test]
async fn clients_that_fill_the_server_do_not_keep_a_branch_prepared() {
    let tenants = Tenants::start(12, |_| String::new());
    let begun = ["BEGIN", "SELECT pactum.begin()", "SHOW pactum.branch", "ROLLBACK"];
    let address = url(tenants.gateway.port(), "t0");
    let shown = stdout(&tenants.shop.psql(&address, &begun));
    let (transaction, _) = shown.lines().last().unwrap().rsplit_once(':').unwrap();
    let mut direct = PgConnection::connect(&tenants.shop.url("t7")).await.unwrap();
    let is_full = tokio::sync::Notify::new();
    let take_every_place = async {
        let mut clients = Vec::new();
        loop {
            if let Ok(client) = PgConnection::connect(&address).await {
                clients.push(client);
            } else {
                is_full.notify_one();
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        }
    };
    let recovery = async {
        is_full.notified().await;
        let prepare = format!("BEGIN; {}; PREPARE TRANSACTION '{transaction}:0000000000000007'", ORDER[2]);
        sqlx::raw_sql(sqlx::AssertSqlSafe(prepare)).execute(&mut direct).await.unwrap();
        sqlx::raw_sql("BEGIN; SET LOCAL lock_timeout = '2min'; LOCK orders")
            .execute(&mut direct)
            .await
            .unwrap();
    };
    tokio::select! {
        () = take_every_place => {}
        () = recovery => {}
    }
}
