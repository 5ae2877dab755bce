//! The test data: a temporary server of each kind, and for each test a database with a ledger.

use std::sync::OnceLock;
use std::time::Duration;

use pactum::Cluster;
use pactum::resource::{BeginOptions, BranchContext, MysqlBranch, MysqlResource, Prepared, Resource as _};
use pactum::testing;
use pactum_core::vote::{AbortReason, Evidence};
use pactum_postgres_server::{MysqlKind, MysqlServer};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{AssertSqlSafe, MySqlConnection, MySqlPool};

/// The time limit for each condition. A healthy machine is faster, however busy.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

pub(crate) const MARIADB: MysqlKind = MysqlKind::MariaDb;

/// The server for all tests that do not stop it or change its settings.
pub(crate) fn server(kind: MysqlKind) -> &'static MysqlServer {
    static SERVERS: [OnceLock<MysqlServer>; 2] = [const { OnceLock::new() }; 2];
    let place = match kind {
        MysqlKind::MariaDb => &SERVERS[0],
        MysqlKind::MySql => &SERVERS[1],
    };
    place.get_or_init(|| MysqlServer::start(kind).unwrap())
}

/// A database with an empty ledger, and a resource over it.
pub(crate) struct Bank {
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
        run(&any, &format!("CREATE DATABASE {name}")).await;
        any.close().await;
        let url = server.url(&name);
        let outside = pool(&url, 4);
        run(&outside, "CREATE TABLE ledger (entry BIGINT PRIMARY KEY, amount BIGINT NOT NULL DEFAULT 1)")
            .await;
        MysqlResource::install(&outside).await.unwrap();
        let cluster = Cluster::new("test").unwrap();
        Self { resource: resource(&url), outside, url, cluster }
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

    /// A branch that has written `entry` and was handed to the resource.
    pub(crate) async fn worked(&self, entry: i64) -> BranchContext {
        let branch = self.branch();
        let mut work = self.begin(&branch).await;
        write(&mut work, entry).await;
        work.enlist().await.unwrap();
        branch
    }

    /// A branch that has written `entry` and is prepared.
    pub(crate) async fn prepared(&self, entry: i64) -> (BranchContext, Evidence) {
        let branch = self.worked(entry).await;
        let evidence = yes(self.resource.prepare(&branch, None).await);
        (branch, evidence)
    }

    /// The same, but the process that prepared it has ended, so that a person can end it. For a server of its own.
    pub(crate) async fn abandoned(&self, entry: i64) -> (BranchContext, Evidence) {
        let process = resource(&self.url);
        let branch = self.branch();
        let mut work = testing::begin_mysql(&process, &branch, BeginOptions::new()).await.unwrap();
        write(&mut work, entry).await;
        work.enlist().await.unwrap();
        let evidence = yes(process.prepare(&branch, None).await);
        drop(process);
        // A prepared branch without a session has the number 0. The list is renewed only now and then.
        until("the server lets go of the branch", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let asked = "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id = 0";
            let free: i64 = sqlx::query_scalar(asked).fetch_one(&self.outside).await.unwrap();
            (free > 0).then_some(())
        })
        .await;
        (branch, evidence)
    }

    pub(crate) async fn sees(&self, entry: i64) -> bool {
        let count = sqlx::query_scalar::<_, i64>("SELECT COUNT(*) FROM ledger WHERE entry = ?");
        count.bind(entry).fetch_one(&self.outside).await.unwrap() == 1
    }

    /// The name of a branch in the server, as a person finds it there.
    pub(crate) async fn xid(&self, branch: &BranchContext) -> String {
        let (id, cluster) = (&branch.name.id, &branch.name.cluster);
        let (incarnation, gid) = (id.incarnation.as_uuid().simple(), id.gid.as_uuid().simple());
        let tag = sqlx::query_scalar::<_, String>("SELECT LEFT(SHA2(DATABASE(), 256), 12)");
        let tag = tag.fetch_one(&self.outside).await.unwrap();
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
            (count > 0).then_some(())
        })
        .await;
    }

    pub(crate) async fn markers(&self) -> i64 {
        sqlx::query_scalar("SELECT COUNT(*) FROM pactum_marker").fetch_one(&self.outside).await.unwrap()
    }

    /// Runs statements as a person with a client would.
    pub(crate) async fn run(&self, sql: &str) {
        run(&self.outside, sql).await;
    }
}

pub(crate) async fn run(pool: &MySqlPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(pool).await.unwrap();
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

pub(crate) fn yes(vote: Result<Prepared, AbortReason>) -> Evidence {
    match vote {
        Ok(Prepared::Yes(evidence)) => evidence,
        other => panic!("a yes was expected, not {other:?}"),
    }
}

/// Waits for a condition.
pub(crate) async fn until<T>(what: &str, condition: impl AsyncFn() -> Option<T>) -> T {
    pactum_process::wait::within(PATIENCE, what, condition).await
}
