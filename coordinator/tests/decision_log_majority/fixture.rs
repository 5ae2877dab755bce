//! Three servers for all tests, with a database on each for each test. A database that refuses connections stands for a
//! server that is away.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum_coordinator::decision_log::majority::MajorityLog;
use pactum_coordinator::decision_log::postgres::PostgresLogOptions;
use pactum_coordinator::decision_log::{DecisionLog, DecisionLogError, DecisionWriter, LogView, Proposal};
use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_postgres_server::PostgresServer;

/// Longer than any test needs, so reaching it is a failure.
const LIMIT: Duration = Duration::from_mins(1);

fn servers() -> &'static [PostgresServer; 3] {
    static SERVERS: OnceLock<[PostgresServer; 3]> = OnceLock::new();
    SERVERS.get_or_init(|| std::array::from_fn(|_| PostgresServer::start().unwrap()))
}

pub(crate) async fn open(urls: &[String]) -> Result<MajorityLog, DecisionLogError> {
    let options = urls.iter().map(|url| PostgresLogOptions::from_url(url).unwrap()).collect();
    MajorityLog::open(options).await
}

/// The address of a new database on each server.
pub(crate) fn new_databases() -> (String, Vec<String>) {
    static NAMES: AtomicU32 = AtomicU32::new(0);
    let name = format!("log_{}", NAMES.fetch_add(1, Ordering::Relaxed));
    let urls = servers().iter().map(|server| server.create_database(&name).unwrap()).collect();
    (name, urls)
}

pub(crate) struct Fixture {
    name: String,
    pub(crate) urls: Vec<String>,
    pub(crate) log: Arc<MajorityLog>,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let (name, urls) = new_databases();
        let log = open(&urls).await.unwrap();
        Self::of(name, urls, log)
    }

    /// No server falls behind the others.
    pub(crate) async fn in_step() -> Self {
        let fixture = Self::new().await;
        fixture.log.keep_servers_in_step();
        fixture
    }

    pub(crate) fn of(name: String, urls: Vec<String>, log: MajorityLog) -> Self {
        Self { name, urls, log: Arc::new(log) }
    }

    /// The same servers, as another process has them.
    pub(crate) async fn reopened(self) -> Self {
        let log = open(&self.urls).await.unwrap();
        // Waits for all servers, so that empty ones have their tables.
        settled(async || log.newest_older_than(LIMIT).await).await;
        Self::of(self.name, self.urls, log)
    }

    pub(crate) fn log(&self) -> Arc<dyn DecisionLog> {
        self.log.clone()
    }

    pub(crate) async fn started(&self) -> (Incarnation, Box<dyn DecisionWriter>) {
        let incarnation = self.log.start_incarnation("here").await.unwrap();
        (incarnation, self.log.open_writer().await.unwrap())
    }

    /// Runs statements on one server's database.
    pub(crate) fn sql(&self, place: usize, sql: &str) -> String {
        servers()[place].psql(&self.name, sql).unwrap()
    }

    /// The server answers nobody until it is [`back`](Self::back).
    pub(crate) fn away(&self, place: usize) {
        let name = &self.name;
        // This must commit first, or a session could start after the others were ended.
        servers()[place].psql("postgres", &format!("ALTER DATABASE {name} ALLOW_CONNECTIONS false")).unwrap();
        // A session that is starting is not listed yet, but has a lock on its database.
        let sql = format!(
            "SELECT pg_terminate_backend(l.pid) FROM pg_locks l JOIN pg_database d ON d.oid = l.objid \
             WHERE l.classid = 'pg_database'::regclass AND d.datname = '{name}'; \
             SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
        );
        servers()[place].psql("postgres", &sql).unwrap();
    }

    pub(crate) fn back(&self, place: usize) {
        let sql = format!("ALTER DATABASE {} ALLOW_CONNECTIONS true", self.name);
        servers()[place].psql("postgres", &sql).unwrap();
    }

    /// An empty database takes the place of this one.
    pub(crate) fn replace(&self, place: usize) {
        servers()[place].psql("postgres", &format!("DROP DATABASE {} WITH (FORCE)", self.name)).unwrap();
        servers()[place].create_database(&self.name).unwrap();
    }

    /// Sends heartbeats until `is` holds, and returns the last answer.
    pub(crate) async fn beat_until(&self, own: Incarnation, is: impl Fn(&LogView) -> bool) -> LogView {
        let beating = async {
            loop {
                match self.log.heartbeat(own).await {
                    Ok(view) if is(&view) => return view,
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        tokio::time::timeout(LIMIT, beating).await.unwrap()
    }

    /// Until all servers answer and vote on `own`.
    pub(crate) async fn whole(&self, own: Incarnation) {
        self.beat_until(own, |_| {
            let lives =
                format!("SELECT count(*) FROM pactum.incarnations WHERE id = '{own}' AND ended_at IS NULL");
            self.log.servers().iter().all(|server| server.down_since.is_none())
                && (0..3).all(|place| self.sql(place, &lives) == "1")
        })
        .await;
    }
}

/// Asks again while a server that is away has left broken connections behind.
pub(crate) async fn settled<T>(mut ask: impl AsyncFnMut() -> Result<T, DecisionLogError>) -> T {
    let asking = async {
        loop {
            if let Ok(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LIMIT, asking).await.unwrap()
}

/// For [`settled`]: asks again unless the condition holds.
pub(crate) fn holds(condition: bool) -> Result<(), DecisionLogError> {
    if condition { Ok(()) } else { Err(DecisionLogError::Database("not yet".into())) }
}

/// Looks up again while some outcome cannot be told yet.
pub(crate) async fn look_up(log: &MajorityLog, ids: &[TransactionId]) -> Vec<LookUpResult> {
    let known = async || match log.look_up_owned(ids).await? {
        found if found.contains(&LookUpResult::Unknown) => {
            Err(DecisionLogError::Database("ask again".into()))
        }
        found => Ok(found),
    };
    settled(known).await
}

/// Writes one proposal, again as long as the answer is unknown.
pub(crate) async fn write(log: &MajorityLog, by: Incarnation, proposal: &Proposal) -> ProposalResult {
    let writing = async {
        loop {
            let Ok(mut writer) = log.open_writer().await else { continue };
            let result = writer.write(by, std::slice::from_ref(proposal)).await.remove(0);
            if result != ProposalResult::Unknown {
                return result;
            }
        }
    };
    tokio::time::timeout(LIMIT, writing).await.unwrap()
}
