//! The databases of `pactum gateway`: those of its settings, and those of a file that may change while it runs.
//!
//! A mistake in the file must not end the service of any database. So nothing is removed while a line cannot be read, since
//! it may be the line of any of them.
//!
//! A URL that was cut may name the database of another tenant. So after the start, a line without an end can only change a login.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::Path;

use futures::future::join_all;
use pactum_coordinator::config::LogUrl;
use pactum_gateway::{Database, DatabaseError, Gateway};
use pactum_timers::command::LOGINS_PERIOD;
use tokio::time::sleep;

use crate::config::gateway::{Lines, Named, Settings, read_lines};
use crate::failure::Failure;

/// What the settings and the file ask for.
#[derive(Default, PartialEq)]
struct Wanted {
    urls: BTreeMap<String, LogUrl>,
    faults: BTreeSet<String>,
    /// The name in a last line without an end.
    unended: Option<String>,
}

/// Those that the gateway has.
pub(super) struct Databases<'a> {
    settings: &'a Settings,
    served: BTreeMap<String, (LogUrl, Database)>,
    /// The faults that were logged, and still exist.
    told: BTreeSet<String>,
}

impl<'a> Databases<'a> {
    /// A fault in the file is an error only if it leaves no database.
    pub(super) fn read(settings: &'a Settings) -> Result<Self, Failure> {
        let lines = settings.database_file.as_deref().map(read_lines).transpose()?.unwrap_or_default();
        let (mut named, mut faults) = sort_out(settings, lines.all);
        if let Some((name, _)) = lines.unended.filter(|last| looks_cut(last, &named)) {
            named.remove(&name);
            faults.push(unended(&name));
        }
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
        let mut databases = Self { settings, served, told: BTreeSet::new() };
        databases.tell(faults.iter().map(Failure::line).collect());
        Ok(databases)
    }

    pub(super) fn named(&self) -> Vec<Named> {
        self.served.iter().map(|(name, (url, _))| (name.clone(), url.clone())).collect()
    }

    pub(super) fn all(&self) -> Vec<Database> {
        self.served.values().map(|(_, database)| database.clone()).collect()
    }

    /// Keeps the gateway in step with the file. A pipe can be read only once.
    pub(super) async fn follow(mut self, gateway: &Gateway) -> Infallible {
        let file = self.settings.database_file.as_deref().filter(|file| file.is_file());
        let mut before = Wanted::default();
        loop {
            gateway.set_faults(self.told.iter().cloned().collect());
            let Some(file) = file else { return std::future::pending().await };
            sleep(LOGINS_PERIOD.get()).await;
            let wanted = self.wanted(file);
            let faults = self.apply(gateway, &wanted, &before).await;
            self.tell(faults);
            before = wanted;
        }
    }

    fn wanted(&self, file: &Path) -> Wanted {
        let lines = read_lines(file).unwrap_or_else(|fault| Lines { all: vec![Err(fault)], unended: None });
        let (mut urls, mut faults) = sort_out(self.settings, lines.all);
        urls.extend(self.settings.databases.iter().cloned());
        if urls.is_empty() && faults.is_empty() {
            faults.push(Failure::usage(format!("{} has no database", file.display())));
        }
        Wanted {
            urls,
            faults: faults.iter().map(Failure::line).collect(),
            unended: lines.unended.map(|(name, _)| name),
        }
    }

    /// Returns all faults. The file may be half written, so a database comes or goes only if two readings agree on that.
    async fn apply(&mut self, gateway: &Gateway, wanted: &Wanted, before: &Wanted) -> BTreeSet<String> {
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
        if let Some(last) = &wanted.unended {
            if !leaving.is_empty() || !self.served.contains_key(last) {
                faults.insert(unended(last).line());
            }
        } else if wanted == before {
            let gone = join_all(leaving.iter().map(|name| gateway.retire(name))).await;
            for (name, _) in leaving.iter().zip(gone).filter(|(_, is_gone)| *is_gone) {
                tracing::info!(database = name, "a database is no longer served");
                self.served.remove(name);
            }
        }
        for (name, url) in &wanted.urls {
            let is_whole = wanted.unended.as_ref() != Some(name) && before.urls.get(name) == Some(url);
            if is_whole
                && !self.served.contains_key(name)
                && let Err(fault) = self.add(gateway, name, url).await
            {
                faults.insert(fault);
            }
        }
        faults
    }

    async fn add(&mut self, gateway: &Gateway, name: &str, url: &LogUrl) -> Result<(), String> {
        let database = database(name, url, self.settings).map_err(|fault| fault.line())?;
        gateway.add(database.clone()).await.map_err(|error| error.to_string())?;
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

/// Waits while the file has a line without an end, and has just changed.
pub(super) async fn wait_for_writer(settings: &Settings) {
    let Some(file) = settings.database_file.as_deref().filter(|file| file.is_file()) else { return };
    let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
    while read_lines(file).is_ok_and(|lines| lines.unended.is_some())
        && age().is_some_and(|age| age < LOGINS_PERIOD.get())
    {
        sleep(LOGINS_PERIOD.get() / 10).await;
    }
}

/// Many whole files lack their last line end, and must start. Such a line looks cut if its address is the beginning of another
/// line's, or its database the beginning of its own name.
fn looks_cut((name, url): &Named, all: &BTreeMap<String, LogUrl>) -> bool {
    let address = |url: &LogUrl| url.reveal().rsplit('@').next().unwrap_or_default().to_owned();
    let own = address(url);
    let database = own.rsplit('/').next().unwrap_or_default();
    let mut others = all.iter().filter(|(other, _)| *other != name);
    database != name
        && others.any(|(_, other)| address(other).starts_with(&own) || name.starts_with(database))
}

fn unended(name: &str) -> Failure {
    Failure::usage(format!(
        "the line of {name} has no end, so the file may be half written; if it is whole, add a newline"
    ))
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
    let is_of_file = settings.databases.iter().all(|(given, _)| given != name);
    let database = if is_of_file { database.optional() } else { database };
    let database = settings.replaces.iter().copied().fold(database, Database::replaces);
    Ok(settings.branch_owner.iter().fold(database, |database, role| database.branch_owner(role)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_the_start_a_line_without_an_end_is_taken_unless_it_looks_cut() {
        let url = |rest: &str| LogUrl::new(format!("postgres://me@127.0.0.1:15{rest}").as_str());
        let all = BTreeMap::from([(String::from("t41"), url("/t41"))]);
        for (name, rest) in [("t40", ""), ("t40", "/"), ("t40", "/t4"), ("acme", "/t41"), ("t50", "/t5")] {
            assert!(looks_cut(&(name.to_owned(), url(rest)), &all), "{name} {rest}");
        }
        for (name, rest) in [("t40", "/t40"), ("t4", "/t4"), ("orders", "/shop")] {
            assert!(!looks_cut(&(name.to_owned(), url(rest)), &all), "{name} {rest}");
        }
    }
}
