//! A DBA's replicas, dumps and failovers stay right.

use pactum_gateway::Options;
use pactum_test_kit::mysql::{self, MysqlKind, MysqlServer};
use pactum_test_kit::wait::until;
use pactum_test_kit::{Psql as _, Sql as _};
use sqlx::{Connection as _, MySqlConnection, MySqlPool, Row as _};

use super::logins::start_alone;
use super::{COMMITTED, Session, Stand, commit, on_each, start};
use crate::stand::server;

fn with_binary_log(kind: MysqlKind, id: &str) -> MysqlServer {
    mysql::own(kind, &[("log_bin", "binlog"), ("binlog_format", "ROW"), ("server_id", id)])
}

/// A second server that follows `primary` from now on. At MariaDB, its connection has a name.
struct Replica {
    server: MysqlServer,
    pool: MySqlPool,
    stop: &'static str,
}

impl Replica {
    async fn of(primary: &MysqlServer) -> Self {
        let (server, url) =
            (with_binary_log(primary.kind(), "2"), url::Url::parse(&primary.url("shop")).unwrap());
        let (change, word, start, stop) = match primary.kind() {
            MysqlKind::MariaDb => {
                ("CHANGE MASTER 'one' TO", "MASTER", "START ALL SLAVES", "STOP SLAVE 'one'")
            }
            MysqlKind::MySql => (
                "CHANGE REPLICATION SOURCE TO GET_SOURCE_PUBLIC_KEY = 1,",
                "SOURCE",
                "START REPLICA",
                "STOP REPLICA",
            ),
        };
        let mut session = MySqlConnection::connect(url.as_str()).await.unwrap();
        let at = sqlx::raw_sql("SHOW BINARY LOGS").fetch_all(&mut session).await.unwrap().pop().unwrap();
        let [file, position] = [0, 1].map(|index| at.get_unchecked::<String, _>(index));
        let (port, user, password) = (primary.port(), url.username(), url.password().unwrap());
        let pool = MySqlPool::connect_lazy(&server.url("shop")).unwrap();
        pool.run(&format!(
            "{change} {word}_HOST = '127.0.0.1', {word}_PORT = {port}, {word}_USER = '{user}', {word}_PASSWORD = '{password}', \
             {word}_LOG_FILE = '{file}', {word}_LOG_POS = {position}; {start}"
        ))
        .await;
        Self { server, pool, stop }
    }

    async fn until_it_has(&self, stand: &Stand, items: i64) {
        let count = format!("SELECT COUNT(*) FROM {}.items", stand.name);
        until("the replica", async || self.pool.try_run(&count).await).await;
        until("its rows", async || self.pool.value::<i64>(&count).await == items).await;
    }
}

async fn sell(stand: &Stand, id: i32) {
    let (mut orders, mut stock) = stand.open(id).await;
    assert_eq!(commit(&mut orders, &stock.prepare().await).await, COMMITTED);
    stand.items().await;
}

#[tokio::test]
async fn a_binary_log_of_statements_is_refused_and_what_is_prepared_there_is_finished() {
    for kind in MysqlKind::under_test() {
        let server = with_binary_log(kind, "1");
        let stand = Stand::on(&server, Options::default()).await;
        let (mut orders, mut stock) = stand.open(1).await;
        let branch = stock.prepare().await;
        stand.direct.run("SET GLOBAL binlog_format = MIXED").await;
        start(&stand.shop, &stand.url, Options::default()).await;

        let (root, mut second) = stand.open(2).await;
        second.call("finish('')").await;
        second.fails("SELECT pactum.commit()", &["binlog_format = ROW"]).await;
        drop(root);
        assert_eq!(commit(&mut orders, &branch).await, COMMITTED);
        assert_eq!(stand.items().await[1], [1]);
        assert!(start_alone(&stand.url).await.unwrap_err().contains("binlog_format = ROW"));
    }
}

/// A dump locks all tables in this way, unless it has `--single-transaction`.
#[tokio::test]
async fn no_branch_commits_in_the_middle_of_a_dump() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        let branch = stock.prepare().await;
        let mut dump = Session(MySqlConnection::connect(&stand.url).await.unwrap());
        dump.run("SET lock_wait_timeout = 1").await;
        // At MySQL, a prepared branch keeps the locks of its tables.
        if dump.ask("LOCK TABLES items READ LOCAL, pactum_marker READ LOCAL").await.is_err() {
            return assert_eq!(stand.kind, MysqlKind::MySql);
        }

        let dumping = async {
            stand.running("LOCK TABLES", 1).await;
            assert_eq!(dump.run("SELECT COUNT(*) FROM items").await, "0");
            dump.run("UNLOCK TABLES").await;
        };
        assert_eq!(tokio::join!(commit(&mut orders, &branch), dumping).0, COMMITTED);
        assert_eq!(stand.items().await, [[1], [1]]);
    })
    .await;
}

/// The gateway's login has all rights, so `read_only` alone would not stop it.
#[tokio::test]
async fn nothing_is_prepared_or_committed_on_a_former_primary() {
    for kind in MysqlKind::under_test() {
        let server = mysql::own(kind, &[]);
        let stand = Stand::on(&server, Options::default()).await;
        sell(&stand, 1).await;
        stand.direct.run(&format!("GRANT ALL ON *.* TO {}", stand.name)).await;
        let ((mut orders, mut stock), (root, mut late)) = (stand.open(2).await, stand.open(3).await);
        let branch = stock.prepare().await;
        stand.direct.run("SET GLOBAL read_only = 1").await;

        late.call("finish('')").await;
        late.fails("SELECT pactum.commit()", &["read-only"]).await;
        drop(root);
        commit(&mut orders, &branch).await;
        assert_eq!(stand.direct.column::<i32>("SELECT id FROM items").await, [1]);
        stand.direct.run("SET GLOBAL read_only = 0").await;
        assert_eq!(stand.items().await[1], [1, 2]);
    }
}

#[tokio::test]
async fn a_replica_is_refused_and_the_commits_that_it_lacks_are_reported_after_its_promotion() {
    for kind in MysqlKind::under_test() {
        let primary = with_binary_log(kind, "1");
        let replica = Replica::of(&primary).await;
        let stand = Stand::on(&primary, Options::default()).await;
        sell(&stand, 1).await;
        replica.until_it_has(&stand, 1).await;
        let url = replica.server.url(&stand.name);
        assert!(start_alone(&url).await.unwrap_err().contains("is a replica"));

        replica.pool.run(replica.stop).await;
        for id in 2..=4 {
            sell(&stand, id).await;
        }
        let Stand { gateway, shop, .. } = stand;
        gateway.stop().await;
        primary.kill().unwrap();
        replica
            .pool
            .run(if kind == MysqlKind::MariaDb { "RESET SLAVE 'one' ALL" } else { "RESET REPLICA ALL" })
            .await;
        let _gateway = start(&shop, &url, Options::default()).await;
        until("the losses", async || server().count(&shop.orders.name, "pactum.heuristics") == 3).await;
    }
}
