//! Chooses the primary among the hosts of one database, for the log and for all pools.
//!
//! A former primary may go on running, and does not know of its successor. So each host is asked again and again, and the
//! primary is the one on the latest timeline that was ever seen. libpq takes the first that makes the claim.

mod shared;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_timers::guards::{HOST_ANSWER, HOST_CONNECT};
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Executor as _, PgConnection, Row as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::shared::AtHost;
use crate::address::{Host, explain};
use crate::panics::caught;
use crate::session::{self, Pooler};

/// The pause between two questions to a host.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

const STATE: &str = "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('default_transaction_read_only') = 'on'";

const TIMELINE: &str = "SELECT system_identifier, \
    ('x' || substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 1, 8))::bit(32)::int4 \
    FROM pg_catalog.pg_control_system()";

/// What to do about [two primaries](Survey::rivals).
pub const RIVALS_CURE: &str = "stop the former primary, or make it a standby. What it has committed since the promotion is \
    missing at the new one";

/// All surveys of this process. A pool has no place for its own.
static ALL: Mutex<Vec<Weak<Survey>>> = Mutex::new(Vec::new());

/// Gives the current options for a host.
pub type Login = Arc<dyn Fn(Host) -> BoxFuture<'static, Result<PgConnectOptions, sqlx::Error>> + Send + Sync>;

/// A system identifier, and a timeline of that system.
type Timeline = (u64, u32);

/// The last answer of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    NotYet,
    Unreachable(String),
    Refused(String),
    Standby,
    /// A role may lack the right to read the timeline.
    Primary {
        timeline: Option<Timeline>,
        is_read_only: bool,
    },
}

/// What is known of all hosts.
#[derive(Debug)]
struct View {
    seen: Vec<Seen>,
    /// The latest timeline of each system.
    latest: BTreeMap<u64, u32>,
    chosen: Option<usize>,
    needs_writes: bool,
}

impl View {
    /// Returns whether this is news.
    fn note(&mut self, host: usize, seen: Seen) -> bool {
        if self.seen[host] == seen {
            return false;
        }
        if let Seen::Primary { timeline: Some((system, timeline)), .. } = seen {
            self.latest
                .entry(system)
                .and_modify(|latest| *latest = timeline.max(*latest))
                .or_insert(timeline);
        }
        // Among equals the choice stays. At the start it is the first in the list, whichever answers first.
        let kept = self.chosen.filter(|_| self.seen[host] != Seen::NotYet);
        self.seen[host] = seen;
        let candidates = (0..self.seen.len()).filter(|host| self.claims(*host) && !self.is_former(*host));
        self.chosen = candidates.min_by_key(|host| (self.is_passed_over(*host), Some(*host) != kept));
        true
    }

    fn claims(&self, host: usize) -> bool {
        matches!(self.seen[host], Seen::Primary { .. })
    }

    fn is_former(&self, host: usize) -> bool {
        matches!(self.seen[host], Seen::Primary { timeline: Some((system, timeline)), .. } if timeline < self.latest[&system])
    }

    fn is_passed_over(&self, host: usize) -> bool {
        self.needs_writes && matches!(self.seen[host], Seen::Primary { is_read_only: true, .. })
    }

    fn primary(&self) -> Option<usize> {
        self.chosen.filter(|host| !self.is_passed_over(*host))
    }

    /// A server's refusal tells more than a standby, and that more than a closed port.
    fn problem(&self) -> sqlx::Error {
        let told = self.seen.iter().enumerate().map(|(host, seen)| match seen {
            Seen::Refused(why) => (0, why.as_str()),
            _ if self.is_former(host) && self.chosen.is_none() => {
                (1, "only a former primary answers; if it should be the primary again, restart this process")
            }
            Seen::Standby | Seen::Primary { .. } => {
                (2, "none of the hosts that answer is a primary that takes writes")
            }
            Seen::Unreachable(why) => (3, why.as_str()),
            Seen::NotYet => (4, "it did not answer in time"),
        });
        std::io::Error::other(told.min().unwrap_or_default().1).into()
    }
}

/// Watches the hosts of one database until it is dropped, with a connection to each.
#[derive(Debug)]
pub struct Survey {
    hosts: Vec<Host>,
    view: watch::Sender<View>,
    started: Instant,
    _tasks: JoinSet<()>,
}

/// The view is behind a lock, and the tasks are only dropped.
impl std::panic::RefUnwindSafe for Survey {}

impl Survey {
    /// With `needs_writes`, a server whose sessions are read-only by default is passed over.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(hosts: &[Host], needs_writes: bool, login: &Login) -> Arc<Self> {
        Self::start_as(hosts, needs_writes, login, false)
    }

    /// With `is_shared`, all such surveys of a server keep only one connection to it.
    pub(crate) fn start_as(hosts: &[Host], needs_writes: bool, login: &Login, is_shared: bool) -> Arc<Self> {
        let seen = vec![Seen::NotYet; hosts.len()];
        let view = watch::Sender::new(View { seen, latest: BTreeMap::new(), chosen: None, needs_writes });
        let tasks = hosts.iter().enumerate().map(|(place, host)| {
            let view = view.clone();
            watch_host(host.clone(), Arc::clone(login), is_shared.then(|| AtHost::of(host)), move |seen| {
                view.send_if_modified(|view| view.note(place, seen));
            })
        });
        let survey =
            Arc::new(Self { _tasks: tasks.collect(), hosts: hosts.to_vec(), view, started: Instant::now() });
        let mut all = ALL.lock();
        all.retain(|survey| survey.strong_count() > 0);
        all.push(Arc::downgrade(&survey));
        survey
    }

    async fn until(&self, is_true: impl FnMut(&View) -> bool) {
        drop(self.view.subscribe().wait_for(is_true).await);
    }

    /// Waits until each host has had its time to answer for the first time.
    pub async fn heard_all(&self) {
        timeout_at(self.started + HOST_ANSWER.get(), self.until(|view| !view.seen.contains(&Seen::NotYet)))
            .await
            .ok();
    }

    /// Waits for the first choice.
    ///
    /// # Errors
    /// There is no primary now.
    pub async fn primary(&self) -> Result<&Host, sqlx::Error> {
        self.heard_all().await;
        self.until(|view| view.primary().is_some() || !view.seen.contains(&Seen::NotYet)).await;
        let view = self.view.borrow();
        view.primary().map(|host| &self.hosts[host]).ok_or_else(|| view.problem())
    }

    /// The best host now. Unlike the [primary](Self::primary), it may be read-only.
    pub fn chosen(&self) -> Option<&Host> {
        self.view.borrow().chosen.map(|host| &self.hosts[host])
    }

    /// Returns when another host is chosen than that of these options.
    pub async fn left(&self, options: &PgConnectOptions) {
        self.until(|view| view.chosen.is_some_and(|host| !self.hosts[host].is_in(options))).await;
    }

    /// Whether this host claims to be the primary, while another one is chosen.
    pub fn passes_over(&self, host: usize) -> bool {
        let view = self.view.borrow();
        view.claims(host) && view.chosen.is_some_and(|chosen| chosen != host)
    }

    /// The latest timeline of this system that was seen at any host.
    pub fn latest(&self, system: u64) -> Option<u32> {
        self.view.borrow().latest.get(&system).copied()
    }

    /// Names a second server that takes writes, for people. Several hosts may lead to one server.
    pub fn rivals(&self) -> Option<String> {
        let view = self.view.borrow();
        let chosen = view.chosen?;
        let is_rival = |seen: &Seen| match (seen, &view.seen[chosen]) {
            (Seen::Primary { timeline, is_read_only: false }, Seen::Primary { timeline: own, .. }) => {
                timeline != own
            }
            _ => false,
        };
        let rival = &self.hosts[view.seen.iter().position(is_rival)?];
        Some(format!("two primaries: {} is used, and {rival} takes writes too", self.hosts[chosen]))
    }

    /// The same for the database to which these options lead.
    pub fn rivals_of(options: &PgConnectOptions) -> Option<String> {
        Self::all_of(options).find_map(|survey| survey.rivals())
    }

    /// All hosts of the database to which these options lead, each as `host:port`, and separated by commas.
    pub fn hosts_of(options: &PgConnectOptions) -> String {
        match (Self::all_of(options).next(), options.get_socket()) {
            (Some(survey), _) => survey.hosts.iter().map(Host::to_string).collect::<Vec<_>>().join(","),
            (None, Some(folder)) => format!("{}:{}", folder.display(), options.get_port()),
            (None, None) => format!("{}:{}", options.get_host(), options.get_port()),
        }
    }

    /// The surveys that have the host of these options.
    fn all_of(options: &PgConnectOptions) -> impl Iterator<Item = Arc<Self>> {
        let all = ALL.lock().clone();
        let running = all.into_iter().filter_map(|survey| survey.upgrade());
        running.filter(|survey| survey.hosts.iter().any(|host| host.is_in(options)))
    }

    /// Whether a connection leads to a server like the chosen one.
    pub(crate) async fn accepts(&self, connection: &mut PgConnection) -> bool {
        let seen = limited(HOST_ANSWER.get(), look(connection, &mut None)).await;
        let view = self.view.borrow();
        seen.is_ok_and(|seen| view.chosen.is_some_and(|host| view.seen[host] == seen))
    }

    /// Whether a host has refused the login.
    pub fn is_refused(&self) -> bool {
        self.view.borrow().seen.iter().any(|seen| matches!(seen, Seen::Refused(_)))
    }
}

/// Whether a server is down, starting or full. Other errors of a login last until somebody changes a setting.
pub fn is_down(error: &sqlx::Error) -> bool {
    if let sqlx::Error::Io(error) = error {
        // That of a certificate.
        return error.kind() != std::io::ErrorKind::InvalidData;
    }
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    code.is_some_and(|code| code.starts_with("57P") || code == "53300")
}

async fn connect(host: &Host, login: &Login) -> sqlx::Result<PgConnection> {
    let options = login(host.clone()).await?.application_name("pactum primary").disable_statement_logging();
    limited(HOST_CONNECT.get(), session::open(&options, Pooler::Tolerated)).await
}

async fn watch_host(host: Host, login: Login, shared: Option<Arc<AtHost>>, note: impl Fn(Seen) + Sync) {
    let mut has_failed = false;
    loop {
        let watching = async {
            if let Some(shared) = &shared {
                return shared.watch(&host, &login, has_failed, &note).await;
            }
            let mut connection = connect(&host, &login).await?;
            let mut timeline = None;
            loop {
                note(limited(HOST_ANSWER.get(), look(&mut connection, &mut timeline)).await?);
                sleep(LOOK_AGAIN).await;
            }
        };
        // The login may be code of the user.
        let panicked = |panic| Err(sqlx::Error::Configuration(format!("a panic: {panic}").into()));
        let ended: sqlx::Result<()> = caught(watching).await.unwrap_or_else(panicked);
        has_failed = ended.is_err();
        let Err(error) = ended else { continue };
        // Without the words that sqlx puts before an error of the connection.
        let why = if let sqlx::Error::Io(error) = &error { error.to_string() } else { error.to_string() };
        note(if is_down(&error) {
            Seen::Unreachable(why)
        } else {
            Seen::Refused(explain(&why).unwrap_or(why))
        });
        sleep(LOOK_AGAIN).await;
    }
}

/// The timeline of a primary does not change, so it is asked for once in a session.
async fn look(
    connection: &mut PgConnection,
    timeline: &mut Option<sqlx::Result<Timeline>>,
) -> sqlx::Result<Seen> {
    let state = connection.fetch_one(STATE).await?;
    if state.try_get(0)? {
        return Ok(Seen::Standby);
    }
    let timeline = match timeline {
        Some(known) => known,
        None => timeline.insert(match connection.fetch_one(TIMELINE).await {
            Ok(row) => Ok((row.try_get::<i64, _>(0)?.cast_unsigned(), row.try_get::<i32, _>(1)?.cast_unsigned())),
            Err(error) if is_down(&error) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the timeline cannot be read, so a former primary would not be noticed");
                Err(error)
            }
        }),
    };
    Ok(Seen::Primary { timeline: timeline.as_ref().ok().copied(), is_read_only: state.try_get(1)? })
}

async fn limited<T>(limit: Duration, work: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
    timeout(limit, work).await.map_err(std::io::Error::from)?
}
