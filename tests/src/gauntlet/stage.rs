//! Starts the servers, links and processes of a run.
//!
//! ```text
//! application ×2 ──front──▶ coordinator ×3 ──link──▶ PostgreSQL: the log
//!      │                        ▲
//!      │                        │ front
//!      └────────front───▶ bank ×6 ──link──▶ PostgreSQL ×2, MariaDB: a bank each
//!                      service ×2 ──link──▶ all four
//! ```
//!
//! A *front* is a link that keeps its address while the process behind it is killed and restarted. Processes know each
//! other only by the addresses of fronts, so that all connections pass links that can be cut.
//!
//! The log may be on three servers. Each coordinator then has a link to each of them. Databases that the caller
//! runs ([`Hosted`]) are reached without links.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use pactum_postgres_server::{MysqlKind, MysqlServer, PostgresServer, ServerError};
use parking_lot::{Mutex, MutexGuard};
use tempfile::TempDir;

use super::arguments::Hosted;
use super::child::{Child, Kind, Plan, log_path};
use super::ledger::{self, BANKS, Books, IN_POSTGRES};
use super::link::Link;
use super::outages::Outages;
use super::register::Row;
use super::tally::Tally;
use crate::dice::Dice;
use crate::majority;

/// The log's servers, if it has one or several.
pub(crate) const ONE: &[&str] = &["the log"];
/// The log is in the first bank's database. The services' branches there commit with the decision.
pub(crate) const IN_BANK: &[&str] = &[];
pub(crate) const THREE: &[&str] = &["log-1", "log-2", "log-3"];

const COORDINATORS: usize = 3;
pub(crate) const PROCESSES_PER_BANK: usize = 2;
const APPLICATIONS: u64 = 2;
const SERVICES: u64 = 2;
/// Transfers at once in each application, without those that wait for a process that is gone.
const AT_ONCE: usize = if cfg!(debug_assertions) { 3 } else { 12 };
/// The limit for all processes to start on a busy machine.
const START_MAX: Duration = Duration::from_mins(5);

/// Makes an empty database, and returns its URL.
///
/// All servers get a role with the same password, so that the login does not stop a process with a wrong address. It has
/// the secret of the first server's superuser, which is much cheaper to check than one that PostgreSQL makes.
fn create_database(server: &PostgresServer, name: &str) -> Result<String, ServerError> {
    static FIRST: OnceLock<(String, String)> = OnceLock::new();
    let url = server.create_database(name)?;
    let password = url.split([':', '@']).nth(2).unwrap_or_default().to_owned();
    let secret = server.psql(name, "select rolpassword from pg_authid where rolname = current_user")?;
    let (password, secret) = FIRST.get_or_init(|| (password, secret));
    let role = format!("create role gauntlet superuser login password '{secret}'");
    server.psql(name, &format!("do $role$ begin {role}; exception when duplicate_object then end $role$"))?;
    Ok(format!("postgres://gauntlet:{password}@127.0.0.1:{}/{name}", server.port()))
}

#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: &'static str,
    daemon: Arc<Daemon>,
    /// Held from a kill until the server runs again.
    crashing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
enum Daemon {
    Postgres(PostgresServer),
    Mariadb(MysqlServer),
}

impl Daemon {
    fn port(&self) -> u16 {
        match self {
            Self::Postgres(server) => server.port(),
            Self::Mariadb(server) => server.port(),
        }
    }

    fn log_path(&self) -> &Path {
        match self {
            Self::Postgres(server) => server.log_path(),
            Self::Mariadb(server) => server.log_path(),
        }
    }

    fn kill(&self) -> Result<(), ServerError> {
        match self {
            Self::Postgres(server) => server.kill(),
            Self::Mariadb(server) => server.kill(),
        }
    }

    /// Starts the server if it does not run, and continues a paused one.
    fn revive(&self) -> Result<(), ServerError> {
        match self {
            Self::Postgres(server) if server.pid().is_none() => server.restart(),
            Self::Postgres(server) => server.resume(),
            Self::Mariadb(server) if server.pid().is_none() => server.restart(),
            Self::Mariadb(_) => Ok(()),
        }
    }

    fn postgres(&self) -> Result<&PostgresServer, ServerError> {
        match self {
            Self::Postgres(server) => Ok(server),
            Self::Mariadb(_) => Err(ServerError::NotRunning),
        }
    }

    fn database(&self, name: &str) -> Result<String, ServerError> {
        match self {
            Self::Postgres(server) => create_database(server, name),
            // It was made at the start.
            Self::Mariadb(server) => Ok(server.url("bank_a")),
        }
    }
}

impl Server {
    /// Starts several at once.
    async fn start(names: &[&'static str], settings: &[(&'static str, &str)]) -> anyhow::Result<Vec<Self>> {
        let settings: Vec<(&str, String)> =
            settings.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let starting = names.iter().map(|name| {
            let (name, settings) = (*name, settings.clone());
            tokio::task::spawn_blocking(move || {
                let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, &**value)).collect();
                let daemon = Arc::new(Daemon::Postgres(PostgresServer::start_with(&settings)?));
                anyhow::Ok(Self { name, daemon, crashing: Arc::default() })
            })
        });
        futures::future::try_join_all(starting).await?.into_iter().collect()
    }

    /// Starts these servers of PostgreSQL, and then those of the banks in MariaDB.
    async fn start_with_mariadb(names: &[&'static str]) -> anyhow::Result<Vec<Self>> {
        let mut all = Self::start(names, SETTINGS).await?;
        for &name in &BANKS[IN_POSTGRES..] {
            let start = || MysqlServer::start_with(MysqlKind::MariaDb, &[("max_connections", "600")]);
            let server = tokio::task::spawn_blocking(start).await??;
            all.push(Self { name, daemon: Arc::new(Daemon::Mariadb(server)), crashing: Arc::default() });
        }
        Ok(all)
    }

    /// Makes an empty database, and returns its URL.
    pub(crate) async fn database(&self, name: &str) -> anyhow::Result<String> {
        let (daemon, name) = (Arc::clone(&self.daemon), name.replace('-', "_"));
        Ok(tokio::task::spawn_blocking(move || daemon.database(&name)).await??)
    }

    /// Does something to a PostgreSQL server, in a thread where it may block.
    pub(crate) async fn with(
        &self,
        action: impl FnOnce(&PostgresServer) -> Result<(), ServerError> + Send + 'static,
    ) -> anyhow::Result<()> {
        let daemon = Arc::clone(&self.daemon);
        let done = tokio::task::spawn_blocking(move || daemon.postgres().and_then(action)).await?;
        done.context(self.name)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.daemon.port()).into()
    }

    pub(crate) fn is_mariadb(&self) -> bool {
        matches!(*self.daemon, Daemon::Mariadb(_))
    }

    /// Kills the server and starts it again.
    pub(crate) async fn crash(&self, down: Duration) -> anyhow::Result<()> {
        let _alone = self.crashing.lock().await;
        let daemon = Arc::clone(&self.daemon);
        tokio::task::spawn_blocking(move || daemon.kill()).await??;
        tokio::time::sleep(down).await;
        self.revive().await
    }

    /// Starts the server if it does not run.
    pub(crate) async fn revive(&self) -> anyhow::Result<()> {
        let daemon = Arc::clone(&self.daemon);
        tokio::task::spawn_blocking(move || daemon.revive()).await?.context(self.name)
    }
}

/// The servers with their databases.
#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) logs: Vec<Server>,
    /// One for each bank, except for a hosted one.
    pub(crate) banks: Vec<Server>,
    pub(crate) log_urls: Vec<String>,
    pub(crate) bank_urls: Vec<String>,
    pub(crate) books: Vec<Books>,
    hosted: Option<Hosted>,
}

impl Servers {
    /// Starts the log's server and those of the banks in PostgreSQL, with these settings.
    pub(crate) async fn start(settings: &[(&'static str, &str)]) -> anyhow::Result<Self> {
        let names = [ONE, &BANKS[..IN_POSTGRES]].concat();
        Self::with(1, Server::start(&names, settings).await?).await
    }

    /// Starts all servers, and these for the log.
    async fn start_mixed(logs: &[&'static str]) -> anyhow::Result<Self> {
        let names = [logs, &BANKS[..IN_POSTGRES]].concat();
        let servers = Self::with(logs.len(), Server::start_with_mariadb(&names).await?).await?;
        for (place, name) in BANKS.iter().enumerate() {
            if let Some(other) = servers.instead_of(place) {
                other.database(name).await?;
                // So no process registers it. A coordinator would send that process's decisions to no other database.
                let close = format!(
                    "alter database {} set default_transaction_read_only = on",
                    name.replace('-', "_")
                );
                other.with(move |server| server.psql("postgres", &close).map(drop)).await?;
            }
        }
        Ok(servers)
    }

    /// Starts the servers of all banks but the first.
    async fn start_beside(hosted: Hosted) -> anyhow::Result<Self> {
        let mut servers = Self::with(0, Server::start_with_mariadb(&BANKS[1..IN_POSTGRES]).await?).await?;
        let books = Books::open(&hosted.banks[0])?;
        books.create().await?;
        // For the rows of `witnessed`.
        pactum::PostgresResource::install(&ledger::pool(&hosted.banks[0], 1)?).await?;
        servers.books.insert(0, books);
        servers.bank_urls.insert(0, hosted.banks[0].clone());
        Ok(Self { logs: Vec::new(), log_urls: hosted.logs[..1].to_vec(), hosted: Some(hosted), ..servers })
    }

    /// The server to which a wrong address of this bank leads. There is no second one of MariaDB.
    fn instead_of(&self, bank: usize) -> Option<&Server> {
        (bank < IN_POSTGRES && self.hosted.is_none()).then(|| &self.banks[(bank + 1) % IN_POSTGRES])
    }

    /// The first `logs` are for the log.
    async fn with(logs: usize, mut all: Vec<Server>) -> anyhow::Result<Self> {
        let banks = all.split_off(logs);
        let (mut log_urls, mut bank_urls, mut books) = (Vec::new(), Vec::new(), Vec::new());
        for server in &all {
            log_urls.push(server.database(majority::DATABASE).await?);
        }
        for server in &banks {
            let url = server.database(server.name).await?;
            let book = Books::open(&url)?;
            book.create().await?;
            bank_urls.push(url);
            books.push(book);
        }
        if logs == 0 {
            (all, log_urls) = (banks[..1].to_vec(), bank_urls[..1].to_vec());
        }
        Ok(Self { logs: all, banks, log_urls, bank_urls, books, hosted: None })
    }

    /// The address of the log, without links.
    pub(crate) fn log_url(&self) -> String {
        self.log_urls.join(" ")
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Server> {
        self.logs.iter().chain(&self.banks)
    }
}

/// Settings for many connections and prepared transactions.
pub(crate) const SETTINGS: &[(&str, &str)] =
    &[("max_connections", "400"), ("max_prepared_transactions", "600"), ("shared_buffers", "32MB")];

/// Everything that runs. Dropping it ends all processes and servers.
#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) tally: Arc<Tally>,
    pub(crate) outages: Outages,
    pub(crate) coordinators: Vec<Arc<Child>>,
    /// In the order of the banks.
    pub(crate) banks: Vec<Arc<Child>>,
    /// Applications, and services with embedded coordinators.
    pub(crate) applications: Vec<Arc<Child>>,
    /// Between the SDK and coordinators, and between applications and banks.
    pub(crate) fronts: Vec<Arc<Link>>,
    /// Between participants and their databases.
    pub(crate) links: Vec<Arc<Link>>,
    /// Those of them that can lead to another server, with its address.
    pub(crate) detours: Vec<(Arc<Link>, SocketAddr)>,
    /// Between coordinators and the log, for each of its servers.
    pub(crate) log_links: Vec<Vec<Arc<Link>>>,
    pub(crate) servers: Servers,
    /// What servers of the log held before they were replaced.
    lost_rows: Mutex<Vec<Row>>,
    pub(crate) directory: PathBuf,
    /// Set if nothing is kept.
    _temporary: Option<TempDir>,
}

impl Stage {
    pub(crate) fn coordinator_urls(&self) -> Vec<String> {
        self.coordinators.iter().zip(&self.fronts).map(|(_, front)| front.http_url()).collect()
    }

    /// Starts everything. The applications start when all others serve.
    pub(crate) async fn start(
        logs: &[&'static str],
        hosted: Option<Hosted>,
        has_gateways: bool,
        seed: u64,
        keep: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let (directory, temporary) = directory(keep)?;
        let tally = Arc::new(Tally::listing(&directory.join("faults"))?);
        let more = for_all(hosted.as_ref(), has_gateways);
        let servers = match hosted {
            Some(hosted) => Servers::start_beside(hosted).await?,
            None => Servers::start_mixed(logs).await?,
        };
        let (mut fronts, mut log_links) = (Vec::new(), vec![Vec::new(); servers.logs.len()]);
        let mut bank_links = vec![Vec::new(); BANKS.len()];

        let mut coordinator_plans = Vec::new();
        for number in 1..=COORDINATORS {
            let name = format!("coordinator-{number}");
            let front = Arc::new(Link::start(format!("clients to {name}"), None).await);
            let url = link_to_log(&servers, &name, &mut log_links).await?;
            let advertise = front.address().to_string();
            let arguments = ["coordinator", "--database", &url, "--advertise", &advertise];
            coordinator_plans.push(plan(Kind::Coordinator, name, &directory, &arguments, &front));
            fronts.push(front);
        }
        let urls: Vec<String> = fronts.iter().map(|front| front.http_url()).collect();
        let urls = urls.join(",");

        let (mut bank_plans, mut bank_addresses) = (Vec::new(), Vec::new());
        for (place, bank) in BANKS.iter().enumerate() {
            for number in 1..=PROCESSES_PER_BANK {
                let name = format!("{bank}-{number}");
                let front = Arc::new(Link::start(format!("applications to {name}"), None).await);
                let database = link_to_bank(&servers, place, &name, &mut bank_links).await?;
                let arguments = ["bank", "--name", bank, "--database", &database, "--coordinators", &urls];
                bank_plans.push(plan(Kind::Bank, name, &directory, &arguments, &front));
                bank_addresses.push(front.address().to_string());
                fronts.push(front);
            }
        }

        let start = |plans: Vec<Plan>| -> anyhow::Result<Vec<Arc<Child>>> {
            let plans = plans.into_iter().map(|plan| with(plan, more.clone()));
            plans.map(|plan| Ok(Arc::new(Child::start(plan, Arc::clone(&tally))?))).collect()
        };
        let (coordinators, banks) = (start(coordinator_plans)?, start(bank_plans)?);
        let ready = futures::future::join_all(coordinators.iter().chain(&banks).map(|child| child.up()));
        tokio::time::timeout(START_MAX, ready).await.context("not everything serves in time")?;
        let bank_addresses = bank_addresses.join(",");
        let mut making_transfers = Vec::new();
        for number in 1..=APPLICATIONS {
            let name = format!("application-{number}");
            let given = ["--coordinators", &urls, "--banks", &bank_addresses];
            making_transfers.push(transferring(Kind::Application, name, seed, number, &directory, &given));
        }
        for number in 1..=SERVICES {
            let name = format!("service-{number}");
            let log_url = link_to_log(&servers, &name, &mut log_links).await?;
            let mut urls = Vec::new();
            for place in 0..BANKS.len() {
                urls.push(link_to_bank(&servers, place, &name, &mut bank_links).await?);
            }
            let given = ["--database", &log_url, "--databases", &urls.join(" ")];
            let number = APPLICATIONS + number;
            making_transfers.push(transferring(Kind::Service, name, seed, number, &directory, &given));
        }
        let applications = start(making_transfers)?;
        let ready = futures::future::join_all(applications.iter().map(|child| child.up()));
        tokio::time::timeout(START_MAX, ready).await.context("not all applications start in time")?;
        Ok(Self {
            tally,
            outages: Outages::default(),
            coordinators,
            banks,
            applications,
            fronts,
            detours: detours(&servers, &bank_links),
            links: bank_links.concat(),
            log_links,
            servers,
            lost_rows: Mutex::default(),
            directory,
            _temporary: temporary,
        })
    }

    /// All processes.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Arc<Child>> {
        self.coordinators.iter().chain(&self.banks).chain(&self.applications)
    }

    pub(crate) fn lost_rows(&self) -> MutexGuard<'_, Vec<Row>> {
        self.lost_rows.lock()
    }

    /// Copies the servers' logs into the directory of the run.
    pub(crate) fn keep_server_logs(&self) {
        for server in self.servers.all() {
            let name = format!("database-{}.log", server.name.replace(' ', "-"));
            drop(std::fs::copy(server.daemon.log_path(), self.directory.join(name)));
        }
    }

    /// Lines of the processes' logs that contain a word, each with the process's name.
    pub(crate) fn log_lines(&self, word: &str) -> Vec<String> {
        let mut found = Vec::new();
        for child in self.children() {
            let log = std::fs::read_to_string(log_path(&child.directory)).unwrap_or_default();
            found.extend(
                log.lines().filter(|line| line.contains(word)).map(|line| format!("{}: {line}", child.name)),
            );
        }
        found
    }
}

/// Makes a link from a process to a bank's server, and returns the URL of the database through it.
async fn link_to_bank(
    servers: &Servers,
    bank: usize,
    name: &str,
    links: &mut [Vec<Arc<Link>>],
) -> anyhow::Result<String> {
    if let Some(hosted) = servers.hosted.as_ref().filter(|_| bank == 0) {
        return Ok(in_turn(&hosted.banks, name));
    }
    let server = &servers.banks[bank - usize::from(servers.hosted.is_some())];
    let link =
        Link::start(format!("{name} to the database of {}", server.name), Some(server.address())).await;
    let url = link.url(&servers.bank_urls[bank]);
    links[bank].push(Arc::new(link));
    Ok(url)
}

/// The address for a process, by the number at the end of its name.
fn in_turn(urls: &[String], name: &str) -> String {
    let number: usize = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(1);
    urls[(number - 1) % urls.len()].clone()
}

fn detours(servers: &Servers, links: &[Vec<Arc<Link>>]) -> Vec<(Arc<Link>, SocketAddr)> {
    let of_banks =
        links.iter().enumerate().filter_map(|(bank, links)| Some((links, servers.instead_of(bank)?)));
    of_banks.flat_map(|(links, other)| links.iter().map(|link| (Arc::clone(link), other.address()))).collect()
}

/// Makes a link from a coordinator to each of the log's servers, and returns the address of the log through them.
async fn link_to_log(servers: &Servers, name: &str, links: &mut [Vec<Arc<Link>>]) -> anyhow::Result<String> {
    if let Some(hosted) = &servers.hosted {
        return Ok(in_turn(&hosted.logs, name));
    }
    let mut urls = Vec::new();
    for ((server, url), links) in servers.logs.iter().zip(&servers.log_urls).zip(links) {
        let link = Link::start(format!("{name} to {}", server.name), Some(server.address())).await;
        urls.push(link.url(url));
        links.push(Arc::new(link));
    }
    Ok(urls.join(" "))
}

/// The directory of the run, with its guard if it is a temporary one.
fn directory(keep: Option<&Path>) -> anyhow::Result<(PathBuf, Option<TempDir>)> {
    let Some(directory) = keep else {
        let temporary = tempfile::Builder::new().prefix("pactum-gauntlet-").tempdir()?;
        return Ok((temporary.path().to_owned(), Some(temporary)));
    };
    std::fs::create_dir_all(directory).context("cannot create the directory")?;
    // Journals of an earlier run would be read as this run's.
    let is_empty = std::fs::read_dir(directory)?.next().is_none();
    anyhow::ensure!(is_empty, "{} is not empty", directory.display());
    Ok((directory.canonicalize()?, None))
}

fn plan(kind: Kind, name: String, directory: &Path, arguments: &[&str], front: &Arc<Link>) -> Plan {
    let arguments: Vec<String> = ["role"].iter().chain(arguments).copied().map(Into::into).collect();
    let (directory, front) = (directory.join(&name), Some(Arc::clone(front)));
    Plan { kind, name, directory, arguments: Box::new(move |_| arguments.clone()), front }
}

/// A process that makes transfers. It gets another seed each time that it is started.
fn transferring(kind: Kind, name: String, seed: u64, number: u64, directory: &Path, given: &[&str]) -> Plan {
    let dice = Dice::new(seed).fork(1000 + number);
    let fixed: Vec<String> =
        ["role", kind.name(), "--name", &name].iter().chain(given).copied().map(Into::into).collect();
    let arguments = move |life: u64| -> Vec<String> {
        let seed = dice.fork(life).next();
        let more = ["--at-once".into(), AT_ONCE.to_string(), "--seed".into(), seed.to_string()];
        fixed.iter().cloned().chain(more).collect()
    };
    Plan { kind, directory: directory.join(&name), name, arguments: Box::new(arguments), front: None }
}

/// The arguments that every process gets.
fn for_all(hosted: Option<&Hosted>, has_gateways: bool) -> Vec<String> {
    let standbys = hosted.map(|hosted| format!("--standbys-min={}", hosted.standbys_min));
    standbys.into_iter().chain(has_gateways.then(|| String::from("--gateways"))).collect()
}

fn with(plan: Plan, more: Vec<String>) -> Plan {
    let arguments = plan.arguments;
    Plan { arguments: Box::new(move |life| [arguments(life), more.clone()].concat()), ..plan }
}
