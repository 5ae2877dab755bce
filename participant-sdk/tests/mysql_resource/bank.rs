//! The test data: a temporary server of each kind, and for each test a database with a ledger.

use std::time::Duration;

use pactum::resource::{BeginOptions, BranchContext};
use pactum::{Cluster, MysqlBranch, MysqlResource, Resource as _, testing};
use pactum_core::vote::Evidence;
use pactum_postgres_server::{MysqlKind, MysqlServer};
pub(crate) use pactum_test_kit::mysql::shared as server;
use pactum_test_kit::{Sql as _, mysql};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{MySqlConnection, MySqlPool};

pub(crate) use crate::common::*;

pub(crate) const MARIADB: MysqlKind = MysqlKind::MariaDb;

/// A database with an empty ledger, and a resource over it.
pub(crate) struct Bank {
    pub(crate) name: String,
    pub(crate) url: String,
    /// A separate pool, which sees only committed data.
    pub(crate) outside: MySqlPool,
    pub(crate) resource: MysqlResource,
    pub(crate) cluster: Cluster,
}

impl Bank {
    pub(crate) async fn open(kind: MysqlKind) -> Self {
        Self::open_on(server(kind)).await
    }

    pub(crate) async fn open_on(server: &MysqlServer) -> Self {
        let name = format!("bank_{:016x}", rand::random::<u64>());
        let any = pool(&server.url(""), 1);
        any.run(&format!("CREATE DATABASE {name}")).await;
        any.close().await;
        let url = server.url(&name);
        let outside = pool(&url, 4);
        outside.run("CREATE TABLE ledger (entry BIGINT PRIMARY KEY, amount BIGINT NOT NULL DEFAULT 1)").await;
        MysqlResource::install(&outside).await.unwrap();
        let cluster = Cluster::new("test").unwrap();
        Self { resource: resource(&url), outside, name, url, cluster }
    }

    /// Opens a bank on each kind of server that is under test, one after the other. The start of a server blocks the thread,
    /// and a login that waited for it would run out of time.
    pub(crate) async fn of_each_kind() -> Vec<(MysqlKind, Self)> {
        let mut banks = Vec::new();
        for kind in MysqlKind::under_test() {
            banks.push((kind, Self::open(kind).await));
        }
        banks
    }

    /// Opens a bank on a server that the test may stop or reconfigure.
    pub(crate) async fn on_own_server(kind: MysqlKind, settings: &[(&str, &str)]) -> (MysqlServer, Self) {
        let server = mysql::own(kind, settings);
        let bank = Self::open_on(&server).await;
        (server, bank)
    }

    /// Creates a user with these rights on the database. Returns its name and its URL.
    pub(crate) async fn user(&self, rights: &str) -> (String, String) {
        let user = format!("u{:08x}", rand::random::<u32>());
        self.run(&format!("CREATE USER {user} IDENTIFIED BY 'secret'")).await;
        self.run(&format!("GRANT {rights} ON {}.* TO {user}", self.name)).await;
        let url = format!("mysql://{user}:secret@{}", self.url.split_once('@').unwrap().1);
        (user, url)
    }

    /// A new resource without memory, as after a restart.
    pub(crate) fn restarted(&self) -> MysqlResource {
        resource(&self.url)
    }

    pub(crate) fn branch(&self) -> BranchContext {
        testing::branch_context(&self.cluster, PATIENCE)
    }

    /// Begins a branch.
    pub(crate) async fn begin(&self, branch: &BranchContext) -> MysqlBranch {
        testing::begin_mysql(&self.resource, branch, BeginOptions::new()).await.unwrap()
    }

    /// Begins a new branch.
    pub(crate) async fn work(&self) -> (BranchContext, MysqlBranch) {
        self.work_with(BeginOptions::new()).await
    }

    pub(crate) async fn work_with(&self, options: BeginOptions) -> (BranchContext, MysqlBranch) {
        self.work_on(&self.resource, options).await
    }

    /// Begins a new branch at another resource over the same database.
    pub(crate) async fn work_on(
        &self,
        resource: &MysqlResource,
        options: BeginOptions,
    ) -> (BranchContext, MysqlBranch) {
        let branch = self.branch();
        let work = testing::begin_mysql(resource, &branch, options).await.unwrap();
        (branch, work)
    }

    /// A branch that has written `entry` and was handed to the resource.
    pub(crate) async fn worked(&self, entry: i64) -> BranchContext {
        self.worked_on(&self.resource, entry).await
    }

    pub(crate) async fn worked_on(&self, resource: &MysqlResource, entry: i64) -> BranchContext {
        let (branch, mut work) = self.work_on(resource, BeginOptions::new()).await;
        write(&mut work, entry).await;
        work.enlist().await.unwrap();
        branch
    }

    /// A branch that has written `entry` and is prepared.
    pub(crate) async fn prepared(&self, entry: i64) -> (BranchContext, Evidence) {
        self.prepared_on(&self.resource, entry).await
    }

    pub(crate) async fn prepared_on(
        &self,
        resource: &MysqlResource,
        entry: i64,
    ) -> (BranchContext, Evidence) {
        let branch = self.worked_on(resource, entry).await;
        let evidence = yes(resource.prepare(&branch, None).await);
        (branch, evidence)
    }

    /// The same, but the process that prepared it has ended, so that a person can end it. For a server of its own.
    pub(crate) async fn abandoned(&self, entry: i64) -> (BranchContext, Evidence) {
        let (branch, evidence) = self.prepared_on(&self.restarted(), entry).await;
        // A prepared branch without a session has the number 0. The list is renewed only now and then.
        until("the server lets go of the branch", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let asked = "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id = 0";
            self.outside.value::<i64>(asked).await > 0
        })
        .await;
        (branch, evidence)
    }

    pub(crate) async fn sees(&self, entry: i64) -> bool {
        self.outside.value::<i64>(&format!("SELECT COUNT(*) FROM ledger WHERE entry = {entry}")).await == 1
    }

    /// The name of a branch in the server, as a person finds it there.
    pub(crate) async fn xid(&self, branch: &BranchContext) -> String {
        let (id, cluster) = (&branch.name.id, &branch.name.cluster);
        let (incarnation, gid) = (id.incarnation.as_uuid().simple(), id.gid.as_uuid().simple());
        let tag: String = self.outside.value("SELECT LEFT(SHA2(DATABASE(), 256), 12)").await;
        format!("'{incarnation}{gid}','pactum:{cluster}:{}:{tag}',1", branch.name.branch)
    }

    /// Ends a prepared branch by hand, as an operator could.
    pub(crate) async fn by_hand(&self, end: &str, branch: &BranchContext) {
        self.run(&format!("XA {end} {}", self.xid(branch).await)).await;
    }

    /// Waits until a session of this database executes a statement that begins with this text.
    pub(crate) async fn executes(&self, text: &str) {
        let asked = "SELECT COUNT(*) FROM information_schema.processlist \
                     WHERE db = DATABASE() AND command <> 'Prepare' AND LOCATE(?, info) = 1";
        until(text, async || {
            let count: i64 = sqlx::query_scalar(asked).bind(text).fetch_one(&self.outside).await.unwrap();
            count > 0
        })
        .await;
    }

    pub(crate) async fn markers(&self) -> i64 {
        self.outside.value("SELECT COUNT(*) FROM pactum_marker").await
    }

    /// Runs statements as a person with a client would.
    pub(crate) async fn run(&self, sql: &str) {
        self.outside.run(sql).await;
    }
}

pub(crate) fn pool(url: &str, connections_max: u32) -> MySqlPool {
    MySqlPoolOptions::new().max_connections(connections_max).connect_lazy(url).unwrap()
}

pub(crate) fn resource(url: &str) -> MysqlResource {
    MysqlResource::new("bank", pool(url, 10)).unwrap()
}

pub(crate) async fn write(session: &mut MySqlConnection, entry: i64) {
    sqlx::query("INSERT INTO ledger (entry) VALUES (?)").bind(entry).execute(session).await.unwrap();
}
