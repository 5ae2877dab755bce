//! A database for each tenant. `tests/full tenants` has 500 of them, with restarts and a failover.

use std::path::PathBuf;

use sqlx::{Connection as _, PgConnection};
use tempfile::TempDir;

use super::{Gateway, Shop, gateway, url};
use crate::support::{assert_exit, run, stderr, stdout, until};

const ORDER: [&str; 4] =
    ["BEGIN", "SELECT pactum.begin()", "INSERT INTO orders (item) VALUES ('lamp')", "COMMIT"];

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
        let mut command = gateway(&["--log", &shop.url("stock"), "--admin-listen", "127.0.0.1:0"]);
        command.args(["--set=timeout_default=5min", "--database-file"]).arg(&file);
        Self { gateway: Gateway::start(&mut command), shop, file, _directory: directory }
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

fn line(shop: &Shop, name: &str) -> String {
    format!("{name}={}\n", shop.url(name))
}

#[test]
fn idle_databases_need_no_sessions_and_are_still_recovered() {
    let tenants = Tenants::start(24, |_| String::new());
    for number in 0..24 {
        assert_exit(&tenants.order(&format!("t{number}")), 0);
    }
    until("few sessions", || {
        (tenants.count("postgres", "pg_stat_activity WHERE usename = 'me'") <= 10).then_some(())
    });

    // A branch of which the gateway has never heard, of a transaction that has aborted.
    let server = &tenants.shop.0;
    let begun = ["BEGIN", "SELECT pactum.begin()", "SHOW pactum.branch", "ROLLBACK"];
    let shown = stdout(&tenants.shop.psql(&url(tenants.gateway.port(), "t23"), &begun));
    let (transaction, _) = shown.lines().last().unwrap().rsplit_once(':').unwrap();
    let prepare = format!("PREPARE TRANSACTION '{transaction}:0000000000000007'");
    assert_exit(&tenants.shop.psql(&tenants.shop.url("t7"), &["BEGIN", ORDER[2], &prepare]), 0);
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
