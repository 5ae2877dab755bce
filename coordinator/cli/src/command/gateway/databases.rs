//! The databases of `pactum gateway`: those of its settings, and those of a file that may change while it runs.
//!
//! A mistake in the file must not end the service of any database. So nothing is removed while a line cannot be read, since
//! it may be the line of any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use futures::future::join_all;
use pactum_coordinator::config::LogUrl;
use pactum_gateway::{ClientTls, Database, DatabaseError, Gateway, Listener};
use pactum_timers::command::LOGINS_PERIOD;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::bind_tcp;
use crate::config::gateway::{Named, Settings, read_lines};
use crate::failure::{Context as _, Failure};

/// What the settings and the file ask for.
#[derive(Default, PartialEq)]
struct Wanted {
    urls: BTreeMap<String, LogUrl>,
    faults: BTreeSet<String>,
}

/// Where the clients of MySQL and MariaDB connect. Each such database has a port of its own.
pub(super) struct Ports {
    pub(super) address: IpAddr,
    pub(super) tls: Option<ClientTls>,
}

impl Ports {
    async fn bind(&self, database: &Database) -> Result<Option<TcpListener>, Failure> {
        let Some(port) = database.client_port() else { return Ok(None) };
        if let Some(conflict) = database.tls_conflict(self.tls.as_ref()) {
            return Err(Failure::usage(format!("database {} cannot be used: {conflict}", database.name())));
        }
        let option = format!("listen= in the URL of database {}", database.name());
        bind_tcp(&option, (self.address, port).into()).await.map(Some)
    }
}

/// Those that the gateway has.
pub(super) struct Databases<'a> {
    settings: &'a Settings,
    served: BTreeMap<String, (LogUrl, Database)>,
    /// The ports that are bound before the gateway has started.
    bound: Vec<(String, TcpListener)>,
    /// The faults that were logged, and still exist.
    told: BTreeSet<String>,
}

impl<'a> Databases<'a> {
    /// A fault in the file is an error only if it leaves no database.
    pub(super) fn read(settings: &'a Settings) -> Result<Self, Failure> {
        let lines = settings.database_file.as_deref().map(read_lines).transpose()?.unwrap_or_default();
        let (named, mut faults) = sort_out(settings, lines);
        let mut served = BTreeMap::new();
        for (name, url) in &settings.databases {
            if served.insert(name.clone(), (url.clone(), database(name, url, settings)?)).is_some() {
                return Err(twice(name));
            }
        }
        for (name, url) in named {
            match database(&name, &url, settings) {
                Ok(database) => drop(served.insert(name, (url, database))),
                Err(fault) => faults.push(fault),
            }
        }
        if served.is_empty() {
            return Err(faults.into_iter().next().unwrap_or_else(|| {
                Failure::usage("no database is configured")
                    .next("give --database orders=postgres://user@host/orders")
            }));
        }
        let mut databases = Self { settings, served, bound: Vec::new(), told: BTreeSet::new() };
        databases.tell(faults.iter().map(Failure::line).collect());
        Ok(databases)
    }

    pub(super) fn named(&self) -> Vec<Named> {
        self.served.iter().map(|(name, (url, _))| (name.clone(), url.clone())).collect()
    }

    pub(super) fn all(&self) -> Vec<Database> {
        self.served.values().map(|(_, database)| database.clone()).collect()
    }

    /// Binds the ports of MySQL and MariaDB, and returns their addresses.
    pub(super) async fn bind(&mut self, ports: &Ports) -> Result<BTreeMap<String, SocketAddr>, Failure> {
        let mut addresses = BTreeMap::new();
        for (name, (_, database)) in &self.served {
            if let Some(listener) = ports.bind(database).await? {
                addresses.insert(
                    name.clone(),
                    listener.local_addr().context("the address for clients is not known")?,
                );
                self.bound.push((name.clone(), listener));
            }
        }
        Ok(addresses)
    }

    pub(super) fn listen(&mut self, gateway: &Gateway, ports: &Ports) {
        for (name, listener) in self.bound.drain(..) {
            gateway.listen_for(&name, Listener::Tcp(listener), ports.tls.clone());
        }
    }

    /// Keeps the gateway in step with the file. A pipe can be read only once.
    pub(super) async fn follow(mut self, gateway: &Gateway, ports: &Ports) -> ! {
        let file = self.settings.database_file.as_deref().filter(|file| file.is_file());
        let mut before = Wanted::default();
        loop {
            gateway.set_faults(self.told.iter().cloned().collect());
            let Some(file) = file else { std::future::pending::<!>().await };
            sleep(LOGINS_PERIOD.get()).await;
            let wanted = self.wanted(file);
            let faults = self.apply(gateway, ports, &wanted, &before).await;
            self.tell(faults);
            before = wanted;
        }
    }

    fn wanted(&self, file: &Path) -> Wanted {
        let lines = read_lines(file).unwrap_or_else(|fault| vec![Err(fault)]);
        let (mut urls, mut faults) = sort_out(self.settings, lines);
        urls.extend(self.settings.databases.iter().cloned());
        if urls.is_empty() && faults.is_empty() {
            faults.push(Failure::usage(format!("{} has no database", file.display())));
        }
        Wanted { urls, faults: faults.iter().map(Failure::line).collect() }
    }

    /// Returns all faults. The file may be half written, so a database comes or goes only if two readings agree on that.
    async fn apply(
        &mut self,
        gateway: &Gateway,
        ports: &Ports,
        wanted: &Wanted,
        before: &Wanted,
    ) -> BTreeSet<String> {
        let mut faults = wanted.faults.clone();
        let mut leaving = Vec::new();
        for (name, (url, served)) in &mut self.served {
            match wanted.urls.get(name) {
                None if wanted.faults.is_empty() => leaving.push(name.clone()),
                None => {}
                Some(new) if new == url => gateway.keep(name),
                Some(new) => match served.set_login(new.reveal()) {
                    Ok(()) => url.clone_from(new),
                    Err(DatabaseError::Moved(_)) => match database(name, new, self.settings) {
                        Ok(_) => leaving.push(name.clone()),
                        Err(fault) => drop(faults.insert(fault.line())),
                    },
                    Err(error) => drop(faults.insert(error.to_string())),
                },
            }
        }
        if wanted == before {
            let gone = join_all(leaving.iter().map(|name| gateway.retire(name))).await;
            for (name, _) in leaving.iter().zip(gone).filter(|(_, is_gone)| *is_gone) {
                tracing::info!(database = name, "a database is no longer served");
                self.served.remove(name);
            }
        }
        for (name, url) in &wanted.urls {
            if before.urls.get(name) == Some(url)
                && !self.served.contains_key(name)
                && let Err(fault) = self.add(gateway, ports, name, url).await
            {
                faults.insert(fault);
            }
        }
        faults
    }

    async fn add(
        &mut self,
        gateway: &Gateway,
        ports: &Ports,
        name: &str,
        url: &LogUrl,
    ) -> Result<(), String> {
        let database = database(name, url, self.settings).map_err(|fault| fault.line())?;
        let listener = ports.bind(&database).await.map_err(|fault| fault.line())?;
        gateway.add(database.clone()).await.map_err(|error| error.to_string())?;
        self.bound.extend(listener.map(|listener| (name.to_owned(), listener)));
        self.listen(gateway, ports);
        tracing::info!(database = name, "a new database is served");
        self.served.insert(name.to_owned(), (url.clone(), database));
        Ok(())
    }

    fn tell(&mut self, faults: BTreeSet<String>) {
        for problem in faults.difference(&self.told) {
            tracing::warn!(problem, "the file with the databases cannot be followed in full");
        }
        self.told = faults;
    }
}

/// Separates the usable lines from the faults. Of a name that the file has with two URLs, neither is taken.
fn sort_out(
    settings: &Settings,
    lines: Vec<Result<Named, Failure>>,
) -> (BTreeMap<String, LogUrl>, Vec<Failure>) {
    let mut urls = BTreeMap::new();
    let mut faults = Vec::new();
    let mut repeated = BTreeSet::new();
    for line in lines {
        match line {
            Ok((name, url)) => {
                let differs = urls.insert(name.clone(), url.clone()).is_some_and(|earlier| earlier != url);
                if differs || settings.databases.iter().any(|(given, _)| *given == name) {
                    repeated.insert(name);
                }
            }
            Err(fault) => faults.push(fault),
        }
    }
    for name in repeated {
        urls.remove(&name);
        faults.push(twice(&name));
    }
    (urls, faults)
}

fn twice(name: &str) -> Failure {
    Failure::usage(format!("database {name} is given twice"))
}

fn database(name: &str, url: &LogUrl, settings: &Settings) -> Result<Database, Failure> {
    let database = Database::new(name, url.reveal())
        .map_err(|error| Failure::usage(format!("database {name} cannot be used")).because(&error))?;
    if Database::is_mysql(url.reveal()) && database.client_port().is_none() {
        return Err(Failure::usage(format!("database {name} has no port for its clients"))
            .next("add one to its URL, like mysql://user:password@host/database?listen=7604"));
    }
    let is_of_file = settings.databases.iter().all(|(given, _)| given != name);
    let database = if is_of_file { database.optional() } else { database };
    let database = settings.replaces.iter().copied().fold(database, Database::replaces);
    Ok(settings.branch_owner.iter().fold(database, |database, role| database.branch_owner(role)))
}
