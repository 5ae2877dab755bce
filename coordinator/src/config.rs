//! The settings of one coordinator. They are checked here once; other code relies on that.
//!
//! The command collects the values (defaults, a file, the environment, flags). Unknown keys are refused. Durations are
//! text such as `3s` or `7days`.

mod ranges;
mod settings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pactum_core::coordinator as core;
use pactum_core::time::RetryDelay;
use serde::{Deserialize, Serialize};

use crate::decision_log::postgres::PostgresLogOptions;
use crate::observe::Observer;
use crate::trace::Tracer;

pub use self::ranges::allowed;
pub use self::settings::{DEFAULT_ORIGIN, Setting};
pub use pactum_access::saved_text::{line_at, read_text, to_text};
pub use pactum_log::ConfigError;
pub use pactum_log::log_url::LogUrl;

/// Settings of one coordinator.
///
/// Times never affect an outcome (law 6). A badly chosen one costs waiting time, not consistency.
///
/// `docs/reference/settings.md` is made from the comments below: headings, and for each field its meaning and its default. A test
/// of the command compares them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    // Decision log
    /// The address of the decision log: `postgres://user@host/database`, or `sqlite:path/to/log.db`. Default none. A
    /// log on another machine costs a network round trip for each batch; one on the same machine costs processor time.
    /// A log on several servers has a list of addresses in a file, spaces between them in a variable, and the option once
    /// for each: see `docs/databases/majority.md`.
    pub log: Option<LogUrl>,
    /// How many synchronous standbys a log in PostgreSQL must wait for. Default 0. With fewer, the coordinator does not
    /// open the log, or stops writing to it. With 1 or more, a failover to such a standby loses no decision. More
    /// survives more losses, but makes the log unavailable when fewer standbys stream; 0 relies on one machine's disk.
    pub log_standbys_min: u32,
    /// How long to wait for the answer to one statement of a log in PostgreSQL. After that its outcome is unknown, and
    /// is settled over another connection. Default 5 s. More tolerates a slow disk or standby; less notices a hung
    /// server sooner.
    #[serde(with = "humantime_serde")]
    pub log_answer_limit: Duration,
    // Addresses and access
    /// The address for applications and participants. Default `127.0.0.1:7600`.
    pub listen: SocketAddr,
    /// The address for operators. Default `127.0.0.1:7601`.
    pub admin_listen: SocketAddr,
    /// This coordinator's address, as `host:port`, that other coordinators pass on to applications and participants.
    /// Default: the bound address. If that means any address (`0.0.0.0`), nothing is passed on, and a warning is
    /// logged.
    pub advertise: Option<String>,
    /// Certificate and key. Default none: then only loopback addresses are allowed.
    pub tls: Option<Tls>,
    /// Allow other than loopback addresses without TLS, or without identities and client certificates. Default false. Anyone
    /// who can reach the port could then decide transactions and read payloads.
    pub unsafe_plaintext: bool,
    /// A file that lists who may use the coordinator, on both addresses, and what each may do: see `docs/operations/security.md`.
    /// It is read again when it changes. Default none. Without it, everyone who can connect to `listen` may begin, vote
    /// for and end transactions.
    pub identities: Option<PathBuf>,
    /// How many connections one identity may have to `listen`. Default 1024. More lets one of them take the place of
    /// others; fewer refuses applications with many processes.
    pub identity_connections_max: usize,
    /// How many streams one identity may have: one for each process that is an application, and one for each that is a
    /// participant. Default 512. More costs memory when a faulty process opens streams without end.
    pub identity_streams_max: usize,
    /// How many open transactions one identity may have. Default 250 000. More lets one application fill
    /// `transactions_open_max`; fewer sheds its transactions sooner.
    pub identity_transactions_max: usize,
    /// A file with the tokens for the admin address: see `docs/operations/console.md`. It is read again when it changes. Default
    /// none. Without it and without `identities`, only a loopback address is allowed, and only the server's own user may act.
    pub admin_tokens: Option<PathBuf>,
    /// Refuse every change on the admin address, from everyone. Default false.
    pub admin_read_only: bool,
    /// Host names under which browsers reach the admin address, without a port. Default none. Loopback names, the bound
    /// address and the host of `advertise` are always accepted. Requests for any other name are refused, which prevents
    /// DNS rebinding.
    pub admin_hosts: Vec<String>,
    /// Serve operators on other than loopback addresses without TLS, or without tokens. Default false. Without tokens,
    /// anyone who can reach the port may then end transactions.
    pub unsafe_admin: bool,

    // Load and memory
    /// Number of tasks that share the transactions by their ids. Default: one fewer than processors, and at least one. More
    /// than there are worker threads makes batches smaller; fewer leaves threads idle.
    pub shards: usize,
    /// Limit of open transactions, all shards together. Default 1 000 000. More costs memory: about 1 KiB each, and
    /// more with large payloads. Fewer sheds new ones sooner while many wait for people or for an absent participant.
    /// Overload protection does not depend on this setting.
    pub transactions_open_max: usize,
    /// Limit of calls that wait for one shard, and also of participants' messages. Default 8192. More accepts longer
    /// bursts and costs latency and memory under overload; fewer sheds unary calls sooner, and stops reading streams
    /// sooner.
    pub shard_queue_max: usize,
    /// Limit of unanswered calls on one pipeline stream; each KiB of payloads counts as one more. Default 8192. At the
    /// limit the stream is not read until answers have been sent. If the coordinator's own queues are long at that
    /// time, it sheds new transactions. More lets one application fill the queues, so that overload is noticed later;
    /// fewer limits that application's throughput.
    pub pipeline_in_flight_max: usize,
    /// Limit of messages that wait for one slow reader of a stream. Default 65 536. More costs memory for each slow
    /// participant; fewer disconnects it sooner, and it must open its stream again.
    pub outbox_messages_max: usize,
    /// The same in bytes. Default 16 MiB. More costs that much for each slow participant; less disconnects participants
    /// with large payloads sooner.
    pub outbox_bytes_max: usize,
    /// Limit of attached participants. Default 1024. More costs memory: each may fill an outbox. Further participants
    /// are refused, and try again.
    pub participants_max: usize,
    /// Limit of connections on each of the two ports. Default 4096. More costs memory: each may have 8 MiB in transit.
    /// Further connections wait to be accepted.
    pub connections_max: usize,
    /// Limit of concurrent calls on one connection. Default 1024. Fewer protects against a misbehaving peer; more
    /// serves applications that send unary calls over one connection.
    pub streams_per_connection_max: u32,

    // Transactions
    /// Limit of branches in one transaction. Default 64. Fewer refuses large transactions, which hold more locks for
    /// longer; more is not possible, because of the wire protocol.
    pub branches_max: usize,
    /// Timeout of transactions that name none. Default 30 s. More holds locks for longer when an application dies
    /// before its commit; less aborts slow work.
    #[serde(with = "humantime_serde")]
    pub timeout_default: Duration,
    /// The longest timeout; longer ones are shortened to it. Default 1 h. More lets forgotten transactions hold locks
    /// for longer; less aborts work that waits for people.
    #[serde(with = "humantime_serde")]
    pub timeout_max: Duration,
    /// How long a caller waits after the decision until the branches have finished. Default 5 s. More lets more callers
    /// read their own writes; less answers sooner while a participant is disconnected.
    #[serde(with = "humantime_serde")]
    pub finished_bound: Duration,
    /// The patience, which you can also set as `patience`: how long requests wait for a database, the log or a coordinator
    /// that does not answer: see `docs/operations/outages.md`. Default 10 s. More waits through a failover, and keeps the workers of
    /// your services busy meanwhile; less makes requests fail during short stalls.
    #[doc(alias = "patience")]
    #[serde(with = "humantime_serde", alias = "patience")]
    pub unknown_bound: Duration,
    /// Pause before the second attempt at a delivery. It is doubled each time. Default 100 ms. More finishes a branch
    /// later after a failure; less sends duplicates to participants that are only slow.
    #[serde(with = "humantime_serde")]
    pub retry_first: Duration,
    /// The longest pause between attempts. Default 3 s. More puts less load on a failing resource; less finishes its
    /// branches sooner after it recovers.
    #[serde(with = "humantime_serde")]
    pub retry_cap: Duration,
    /// A transaction that is undecided for this long is recorded for operators. Default 1 s. With more, fewer
    /// transactions can be seen after a crash; 0 records all, which costs the log a second row for each. No outcome
    /// depends on it.
    #[serde(with = "humantime_serde")]
    pub prepare_record_after: Duration,
    /// How many ids of ended transactions are remembered, all shards together. Default 200 000. More costs memory, 20 to 300 bytes
    /// each; with fewer, slow applications more often need a new transaction id.
    pub remembered_max: usize,

    // Participants and other coordinators
    /// How long a participant may be disconnected before it counts as lost. Then transactions that wait for its vote,
    /// or have it enlisted, are aborted without waiting for their deadlines. Default 1 s. A broken stream is opened
    /// again well within that, and a restarted process is a new instance, which keeps only what was prepared. Less
    /// aborts transactions that a quick reconnect would have saved; more holds the locks of the other branches for
    /// longer.
    #[serde(with = "humantime_serde")]
    pub participant_grace: Duration,
    /// How long a participant may take to report what its database holds of a branch, for operators. Default 2 s. An
    /// order to end a branch by hand may take twice that. More waits longer for a participant that hangs; less shows
    /// slow databases as not answering.
    #[serde(with = "humantime_serde")]
    pub examine_timeout: Duration,
    /// Time between heartbeats in the log. Default 1 s. Less costs the log more small writes; more needs a longer
    /// lease, so that a dead coordinator is noticed later.
    #[serde(with = "humantime_serde")]
    pub heartbeat: Duration,
    /// If another coordinator's heartbeat stands still for this long, this one ends its incarnation and recovers its
    /// transactions. The time is measured by this one's clock, within half a heartbeat. Default 3 s. More delays takeover; less ends coordinators that are
    /// only slow, which is safe but disruptive.
    #[serde(with = "humantime_serde")]
    pub lease: Duration,
    /// How long decisions are kept at least after they were written. Default 7 days. More costs rows; with less, more
    /// late inquiries are answered *forgotten*, and those branches go to quarantine.
    #[serde(with = "humantime_serde")]
    pub retention: Duration,

    // Connections and stopping
    /// How long transactions in flight are served after the stop signal. Default 10 s. More finishes more of them; less
    /// stops sooner, and leaves the rest to other coordinators or to the next start.
    #[serde(with = "humantime_serde")]
    pub drain: Duration,
    /// Time from the stop signal until all connections are closed. Default 15 s. More waits for silent peers; less cuts
    /// off answers that are still being read.
    #[serde(with = "humantime_serde")]
    pub stop_within: Duration,
    /// Time between HTTP/2 pings on a quiet connection. Default 10 s. More notices dead peers later; less costs more
    /// messages on each connection, and with 0 they never pause.
    #[serde(with = "humantime_serde")]
    pub keepalive: Duration,
    /// How long a peer may leave a ping unanswered before it is disconnected. Default 5 s. More notices dead peers
    /// later; less disconnects slow ones.
    #[serde(with = "humantime_serde")]
    pub keepalive_timeout: Duration,
    /// How long a peer may take to send its first bytes, to finish a TLS handshake, and to send the body of a call over
    /// plain HTTP. Default 10 s. More lets silent peers hold connections for longer; less refuses peers on bad networks.
    #[serde(with = "humantime_serde")]
    pub handshake_timeout: Duration,

    /// Where the values come from, by key. Shown to operators, otherwise unused. Not part of any file.
    #[serde(skip)]
    pub origins: BTreeMap<String, String>,
    /// Called at each step that a crash could split. Not part of any file.
    #[serde(skip)]
    pub observer: Observer,
    /// Receives the spans of traced transactions. Not part of any file.
    #[serde(skip)]
    pub tracer: Tracer,
}

impl Default for Config {
    fn default() -> Self {
        let core = core::Config::default();
        Self {
            log: None,
            log_standbys_min: 0,
            log_answer_limit: PostgresLogOptions::ANSWER_LIMIT,
            listen: SocketAddr::from(([127, 0, 0, 1], 7600)),
            admin_listen: SocketAddr::from(([127, 0, 0, 1], 7601)),
            advertise: None,
            tls: None,
            unsafe_plaintext: false,
            identities: None,
            identity_connections_max: 1024,
            identity_streams_max: 512,
            identity_transactions_max: 250_000,
            admin_tokens: None,
            admin_read_only: false,
            admin_hosts: Vec::new(),
            unsafe_admin: false,
            shards: Self::worker_threads(),
            transactions_open_max: 1_000_000,
            shard_queue_max: 8192,
            pipeline_in_flight_max: 8192,
            outbox_messages_max: 65_536,
            outbox_bytes_max: 16 * 1024 * 1024,
            participants_max: 1024,
            connections_max: 4096,
            streams_per_connection_max: 1024,
            branches_max: core.branches_max,
            timeout_default: Duration::from_secs(30),
            timeout_max: core.timeout_max,
            finished_bound: core.finished_bound,
            unknown_bound: core.unknown_bound,
            retry_first: core.retry.first,
            retry_cap: core.retry.cap,
            prepare_record_after: core.undecided_record_after,
            remembered_max: 200_000,
            participant_grace: Duration::from_secs(1),
            examine_timeout: Duration::from_secs(2),
            heartbeat: Duration::from_secs(1),
            lease: Duration::from_secs(3),
            retention: Duration::from_hours(7 * 24),
            drain: Duration::from_secs(10),
            stop_within: Duration::from_secs(15),
            keepalive: Duration::from_secs(10),
            keepalive_timeout: Duration::from_secs(5),
            handshake_timeout: Duration::from_secs(10),
            origins: BTreeMap::new(),
            observer: Observer::default(),
            tracer: Tracer::default(),
        }
    }
}

/// PEM files for TLS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The server's certificate chain. Default none. Without it, only loopback addresses are allowed.
    pub certificate: PathBuf,
    /// The certificate's private key. Default none.
    pub key: PathBuf,
    /// Certificate authorities for client certificates. Default none. Without it, clients need no certificate.
    #[serde(default)]
    pub client_ca: Option<PathBuf>,
}

impl Config {
    /// The best number of worker threads for a coordinator: one fewer than there are processors, and at least one. The
    /// command's runtime has this many, and it is the default number of shards.
    ///
    /// An idle runtime thread is woken at every message, to look for work that a busy thread could do just as well. The
    /// processor that is left free serves the kernel, and the log if it runs on the same machine.
    #[must_use]
    pub fn worker_threads() -> usize {
        std::thread::available_parallelism().map_or(1, |processors| threads_beside(processors.get()))
    }

    /// Checks every value, and the addresses.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        if let Some(log) = &self.log {
            log.check("log")?;
        }
        for range in ranges::RANGES {
            if !(range.holds)(self) {
                let settings = self.settings().into_iter();
                let found = settings.filter(|setting| setting.key == range.key).map(|setting| setting.value);
                return Err(out_of_range(range.key, found.collect::<String>(), range.remedy));
            }
        }
        if let Some(address) = &self.advertise {
            let port =
                address.rsplit_once(':').map(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            if port != Some(true) || address.contains("//") || address.len() > Self::ADVERTISE_BYTES_MAX {
                return Err(out_of_range(
                    "advertise",
                    shown(address),
                    "host:port without a scheme is needed, like coordinator-1:7600",
                ));
            }
        }
        if self.identities.is_some() && self.admin_tokens.is_some() {
            let remedy = "move the [[token]] tables into the file of identities, where they mean the same, and remove admin_tokens";
            return Err(out_of_range("admin_tokens", "set beside identities", remedy));
        }
        if self.listen == self.admin_listen && self.listen.port() != 0 {
            let found = format!("{}, as listen is", self.admin_listen);
            return Err(out_of_range("admin_listen", found, "each needs a port of its own"));
        }
        self.check_address(self.listen)?;
        if let Some(bad) = self.admin_hosts.iter().find(|host| !is_host(host)) {
            return Err(out_of_range(
                "admin_hosts",
                shown(bad),
                "names or addresses without a port are needed",
            ));
        }
        self.check_admin_address(self.admin_listen)
    }

    /// Limit of the wire protocol.
    const ADVERTISE_BYTES_MAX: usize = 255;

    /// Refuses an address that other machines can reach, without TLS or without a proof of who calls.
    ///
    /// # Errors
    /// [`ConfigError::Plaintext`] or [`ConfigError::Strangers`].
    pub fn check_address(&self, address: SocketAddr) -> Result<(), ConfigError> {
        match &self.tls {
            _ if address.ip().is_loopback() || self.unsafe_plaintext => Ok(()),
            Some(tls) if tls.client_ca.is_some() || self.identities.is_some() => Ok(()),
            Some(_) => Err(ConfigError::Strangers { address }),
            None => Err(ConfigError::Plaintext { address }),
        }
    }

    /// Refuses an admin address that other machines can reach, without TLS or without tokens.
    ///
    /// # Errors
    /// [`ConfigError::AdminOpen`].
    pub fn check_admin_address(&self, address: SocketAddr) -> Result<(), ConfigError> {
        if address.ip().is_loopback() || self.unsafe_admin {
            return Ok(());
        }
        let missing = match (&self.tls, self.identities.as_ref().or(self.admin_tokens.as_ref())) {
            (Some(_), Some(_)) => return Ok(()),
            (None, None) => "tls.certificate, tls.key and admin_tokens or identities",
            (None, Some(_)) => "tls.certificate and tls.key",
            (Some(_), None) => "admin_tokens or identities",
        };
        Err(ConfigError::AdminOpen { address, missing })
    }

    /// The settings for the core of each shard.
    pub(crate) fn core(&self) -> core::Config {
        #[allow(clippy::needless_update, reason = "the checkers' build of the core has one field more")]
        core::Config {
            branches_max: self.branches_max,
            timeout_max: self.timeout_max,
            finished_bound: self.finished_bound,
            unknown_bound: self.unknown_bound,
            retry: RetryDelay { first: self.retry_first, cap: self.retry_cap },
            undecided_record_after: self.prepare_record_after,
            remembered_max: (self.remembered_max / self.shards).max(1),
            ..core::Config::default()
        }
    }
}

fn threads_beside(processors: usize) -> usize {
    processors.saturating_sub(1).max(1)
}

/// Whether it can be the host part of a `Host` header.
fn is_host(host: &str) -> bool {
    let inner = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    match inner {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.len() <= 253 && host.chars().all(legal),
    }
}

/// A value for an error message. It is hidden if it looks like a database address with a password.
fn shown(value: &str) -> String {
    let is_secret = value.contains('@') || value.to_lowercase().contains("password");
    if is_secret { "a value that is not shown".to_owned() } else { format!("{value:?}") }
}

fn out_of_range(key: &'static str, found: impl Into<String>, remedy: &'static str) -> ConfigError {
    ConfigError::OutOfRange { key, found: found.into(), remedy }
}

#[cfg(test)]
mod tests;
