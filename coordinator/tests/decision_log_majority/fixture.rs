//! A log on the shared servers. A database that refuses connections stands for a server that is away.

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::majority::MajorityLog;
use pactum_coordinator::decision_log::postgres::PostgresLogOptions;
use pactum_coordinator::decision_log::{DecisionLog, DecisionLogError, DecisionWriter, LogView, Proposal};
use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_test_kit::wait;
use pactum_test_kit::wait::SOON;
use pactum_timers::NEVER;
use pactum_timers::log::TRUSTED_IDLE_MAX;
use pactum_timers::majority::COMPARE_SOON;

use super::servers::{Sessions, migrated_databases, new_databases, servers};
use super::timers;

/// The places of all servers.
pub(crate) const ALL: &[usize] = &[0, 1, 2];

/// The pause before a question is asked again.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// Also chooses the timers, since each test needs options before anything else.
pub(crate) fn options(urls: &[String]) -> Vec<PostgresLogOptions> {
    timers::be_patient();
    urls.iter().map(|url| PostgresLogOptions::from_url(url).unwrap().with_answer_limit(SOON)).collect()
}

pub(crate) async fn open(urls: &[String]) -> Result<MajorityLog, DecisionLogError> {
    MajorityLog::open(options(urls)).await
}

pub(crate) struct Fixture {
    pub(crate) name: String,
    pub(crate) urls: Vec<String>,
    pub(crate) log: Arc<MajorityLog>,
    inside: Sessions,
    /// For statements about the databases as a whole.
    outside: Sessions,
}

impl Fixture {
    /// All of these logs have the same name, which comes from the templates.
    pub(crate) async fn new() -> Self {
        let (name, urls) = migrated_databases().await;
        Self::open(&name, &urls).await
    }

    /// A log with a name of its own.
    pub(crate) async fn foreign() -> Self {
        let (name, urls) = new_databases();
        Self::open(&name, &urls).await
    }

    pub(crate) async fn open(name: &str, urls: &[String]) -> Self {
        let log = open(urls).await.unwrap();
        // Without this, the first heartbeat would start to heal in the background, whatever the timers are.
        log.status().await.unwrap();
        let (inside, outside) = (Sessions::to(name), Sessions::to("postgres"));
        Self { name: name.to_owned(), urls: urls.to_vec(), log: Arc::new(log), inside, outside }
    }

    /// The same servers, as the next process has them.
    pub(crate) async fn reopened(self) -> Self {
        Self::open(&self.name, &self.urls).await
    }

    pub(crate) fn log(&self) -> Arc<dyn DecisionLog> {
        self.log.clone()
    }

    pub(crate) async fn started(&self) -> (Incarnation, Box<dyn DecisionWriter>) {
        let incarnation = self.log.start_incarnation("here").await.unwrap();
        (incarnation, self.log.open_writer().await.unwrap())
    }

    /// A new log, and the incarnation of a coordinator on it.
    pub(crate) async fn running() -> (Self, Incarnation) {
        let fixture = Self::new().await;
        let own = fixture.incarnation().await;
        (fixture, own)
    }

    /// Like [`Self::running`], but the server at `place` is away, and misses the start of the incarnation.
    pub(crate) async fn running_without(place: usize) -> (Self, Incarnation) {
        let fixture = Self::new().await;
        fixture.away(place).await;
        let own = fixture.incarnation().await;
        (fixture, own)
    }

    /// Starts an incarnation as a coordinator does, which also opens a writer.
    pub(crate) async fn incarnation(&self) -> Incarnation {
        self.started().await.0
    }

    /// Starts an incarnation, and waits until all servers know that it lives.
    pub(crate) async fn incarnation_on_all(&self) -> Incarnation {
        let own = self.incarnation().await;
        self.whole(own).await;
        own
    }

    /// Writes a proposal, and checks that it becomes the decision.
    pub(crate) async fn wins(&self, by: Incarnation, proposal: &Proposal) {
        assert_eq!(write(&self.log, by, proposal).await, ProposalResult::Won, "{proposal:?}");
    }

    /// Runs statements on one server's database.
    pub(crate) async fn sql(&self, place: usize, sql: &str) -> String {
        self.inside.run(place, sql).await
    }

    /// The server answers nobody until it is [`back`](Self::back).
    pub(crate) async fn away(&self, place: usize) {
        // Otherwise a broken connection could make the server miss a question after it is back.
        TRUSTED_IDLE_MAX.set(Duration::ZERO);
        let name = &self.name;
        // This must commit first, or a session could start after the others were ended.
        self.outside.run(place, &format!("ALTER DATABASE {name} ALLOW_CONNECTIONS false")).await;
        // A session that is starting is not listed yet, but has a lock on its database.
        let sql = format!(
            "SELECT pg_terminate_backend(l.pid) FROM pg_locks l JOIN pg_database d ON d.oid = l.objid \
             WHERE l.classid = 'pg_database'::regclass AND d.datname = '{name}'; \
             SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
        );
        self.outside.run(place, &sql).await;
    }

    pub(crate) async fn back(&self, place: usize) {
        let sql = format!("ALTER DATABASE {} ALLOW_CONNECTIONS true", self.name);
        self.outside.run(place, &sql).await;
    }

    /// Brings a server back, and waits until all servers answer and know that `own` lives.
    pub(crate) async fn rejoin(&self, place: usize, own: Incarnation) {
        self.back(place).await;
        self.whole(own).await;
    }

    /// An empty database takes the place of this one.
    pub(crate) async fn replace(&self, place: usize) {
        self.outside.run(place, &format!("DROP DATABASE {} WITH (FORCE)", self.name)).await;
        servers()[place].create_database(&self.name).unwrap();
    }

    /// Replaces a server, and sends heartbeats until the log has ended the incarnation `own` because of that.
    pub(crate) async fn replace_beside(&self, place: usize, own: Incarnation) {
        self.replace(place).await;
        self.beat_until(own, |view| !view.live).await;
    }

    /// Sends heartbeats until `is` holds, and returns the last answer.
    pub(crate) async fn beat_until(&self, own: Incarnation, is: impl Fn(&LogView) -> bool) -> LogView {
        settled(async || {
            let view = self.log.heartbeat(own).await?;
            holds(is(&view)).map(|()| view)
        })
        .await
    }

    /// Sends heartbeats until a query returns true on each of these servers.
    pub(crate) async fn beat_until_true(&self, own: Incarnation, places: &[usize], query: &str) {
        settled(async || {
            if self.inside.is_true(places, query).await {
                return Ok(());
            }
            self.log.heartbeat(own).await?;
            Err(DecisionLogError::Database(query.into()))
        })
        .await;
    }

    /// The same while the heartbeats heal the servers, which they do at no other time.
    pub(crate) async fn heal_until_true(&self, own: Incarnation, places: &[usize], query: &str) {
        COMPARE_SOON.set(PAUSE);
        self.beat_until_true(own, places, query).await;
        COMPARE_SOON.set(NEVER);
    }

    /// Until all servers answer and vote on `own`.
    pub(crate) async fn whole(&self, own: Incarnation) {
        self.beat_until(own, |_| self.log.servers().iter().all(|server| server.down_since.is_none())).await;
        let lives = format!("SELECT ended_at IS NULL FROM pactum.incarnations WHERE id = '{own}'");
        self.beat_until_true(own, ALL, &lives).await;
    }
}

/// Asks until there is an answer.
pub(crate) async fn settled<T>(ask: impl AsyncFnMut() -> Result<T, DecisionLogError>) -> T {
    wait::until("an answer of the log", ask).await
}

/// For [`settled`]: asks again unless the condition holds.
pub(crate) fn holds(condition: bool) -> Result<(), DecisionLogError> {
    if condition { Ok(()) } else { Err(DecisionLogError::Database("not yet".into())) }
}

/// Looks up again while some outcome cannot be told yet.
pub(crate) async fn look_up(log: &MajorityLog, ids: &[TransactionId]) -> Vec<LookUpResult> {
    settled(async || {
        let found = log.look_up_owned(ids).await?;
        holds(!found.contains(&LookUpResult::Unknown)).map(|()| found)
    })
    .await
}

/// Writes one proposal, again as long as the answer is unknown.
pub(crate) async fn write(log: &MajorityLog, by: Incarnation, proposal: &Proposal) -> ProposalResult {
    settled(async || {
        let result = write_once(log, by, proposal).await;
        holds(result != ProposalResult::Unknown).map(|()| result)
    })
    .await
}

/// Writes one proposal with a new writer.
pub(crate) async fn write_once(log: &MajorityLog, by: Incarnation, proposal: &Proposal) -> ProposalResult {
    let mut writer = settled(async || log.open_writer().await).await;
    writer.write(by, std::slice::from_ref(proposal)).await.remove(0)
}
