//! `pactum log status`.

use std::time::SystemTime;

use clap::Args;
use jiff::Timestamp;
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::{
    Access, IncarnationStatus, LogEvent, LogStatus, Replication, ServerState,
};
use serde::Serialize;

use super::{Opened, URLS, Which};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::table::{aligned, render, table};
use crate::output::view::LogServerView;
use crate::output::{Output, status};

#[derive(Debug, Args)]
#[command(after_help = URLS)]
pub(crate) struct Status {
    #[command(flatten)]
    which: Which,
}

impl Status {
    pub(super) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        let opened = Opened::open(self.which, Access::Read).await?;
        let status = opened.log.status().await.map_err(|error| opened.not_read(&error))?;
        let view = StoredLogView::new(&opened.url, status, opened.log.servers());
        if output.for_people() {
            output.text(view.page())?;
            output.hint(view.next());
        } else {
            output.document(&view)?;
        }
        Ok(Exit::Ok)
    }
}

/// The state of a log in JSON output.
#[derive(Debug, Serialize)]
struct StoredLogView {
    log: LogUrl,
    kind: &'static str,
    cluster: String,
    floor: String,
    /// Decimal, as PostgreSQL prints it.
    system_identifier: Option<String>,
    timeline: Option<u32>,
    switches: u64,
    absent_doubted: bool,
    replication: Option<StandbysView>,
    /// Empty if the log is not kept on several servers.
    servers: Vec<LogServerView>,
    incarnations: Vec<IncarnationView>,
    events: Vec<EventView>,
}

#[derive(Debug, Serialize)]
struct StandbysView {
    configured: String,
    required: u32,
    confirmed: u32,
    visible: bool,
}

#[derive(Debug, Serialize)]
struct IncarnationView {
    incarnation: String,
    address: String,
    live: bool,
    recovered: bool,
    doubted: bool,
}

#[derive(Debug, Serialize)]
struct EventView {
    at: Option<Timestamp>,
    kind: &'static str,
    incarnation: Option<String>,
    who: String,
    detail: String,
}

impl StoredLogView {
    fn new(url: &LogUrl, status: LogStatus, servers: Vec<ServerState>) -> Self {
        Self {
            log: url.clone(),
            kind: status.kind,
            cluster: status.cluster.to_string(),
            floor: status.floor.to_string(),
            system_identifier: status.server.map(|server| server.system.to_string()),
            timeline: status.server.map(|server| server.timeline),
            switches: status.switches,
            absent_doubted: status.absent_doubted,
            replication: status.replication.map(StandbysView::from),
            servers: servers.into_iter().map(LogServerView::from).collect(),
            incarnations: status.incarnations.into_iter().map(IncarnationView::from).collect(),
            events: status.events.into_iter().map(EventView::from).collect(),
        }
    }

    fn page(&self) -> String {
        let mut facts = vec![
            ("log", self.log.to_string()),
            ("cluster", self.cluster.clone()),
            ("floor", self.floor.clone()),
        ];
        if let (Some(system), Some(timeline)) = (&self.system_identifier, self.timeline) {
            facts.push(("server", format!("system {system}, timeline {timeline}")));
        }
        if let Some(replication) = &self.replication {
            facts.push(("replication", replication.sentence()));
        }
        facts.push(("went back", self.past()));
        let rows = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]);
        let mut page = aligned(rows);
        if let Some(servers) = status::servers(&self.servers) {
            page = format!("{page}\n\n{servers}");
        }
        if !self.incarnations.is_empty() {
            let mut table = table(["INCARNATION", "ADDRESS", "STATE"]);
            for seen in &self.incarnations {
                table.add_row([&*seen.incarnation, &*seen.address, seen.state()]);
            }
            page = format!("{page}\n\n{}", render(&table));
        }
        if !self.events.is_empty() {
            let mut table = table(["AT", "EVENT", "INCARNATION", "WHO", "DETAIL"]);
            for event in &self.events {
                table.add_row([
                    event.at.map_or_else(String::new, |at| format!("{at:.0}")),
                    event.kind.to_owned(),
                    event.incarnation.clone().unwrap_or_default(),
                    event.who.clone(),
                    event.detail.clone(),
                ]);
            }
            page = format!("{page}\n\n{}", render(&table));
        }
        page
    }

    fn past(&self) -> String {
        let times = match self.switches {
            0 => return "never".to_owned(),
            1 => "once".to_owned(),
            times => format!("{times} times"),
        };
        match self.absent_doubted {
            true => format!("{times}; even incarnations that are not listed are in doubt"),
            false if self.servers.is_empty() => {
                format!("{times}; incarnations that are not listed were released")
            }
            false if self.incarnations.iter().any(|seen| seen.doubted) => {
                format!("{times}, on several servers; decisions may be lost")
            }
            false if self.servers.iter().any(|server| !server.answers) => {
                format!("{times}; whether decisions are lost is not known until every server answers")
            }
            false => format!("{times}, one server; the others have what it lost"),
        }
    }

    fn next(&self) -> String {
        let doubted = self.incarnations.iter().filter(|seen| seen.doubted).count();
        let short = self.replication.as_ref().is_some_and(|replication| replication.required == 0);
        let away = self.servers.iter().filter(|server| !server.answers);
        let away: Vec<&str> = away.map(|server| server.address.as_str()).collect();
        let mut problems = self.servers.iter().filter_map(|server| server.problem.as_deref());
        let not_ready = problems.find_map(|problem| problem.strip_prefix(ServerState::NOT_READY));
        if let Some((_, remedy)) = not_ready.and_then(|problem| problem.rsplit_once("; ")) {
            return format!("Next: {remedy}");
        }
        match doubted {
            0 if !away.is_empty() => {
                format!(
                    "start {}, or replace it by an empty database at the same address",
                    away.join(" and ")
                )
            }
            0 if short => {
                "a failover may lose decisions. Next: synchronous_standby_names = 'ANY 1 (a, b)'".to_owned()
            }
            0 => "nothing is in doubt".to_owned(),
            count => format!(
                "{count} incarnations in doubt. If this log is a copy for tests, run pactum log fork. Otherwise \
                 compare what the participants committed. Next: \
                 pactum log release --incarnation ID --reason TEXT"
            ),
        }
    }
}

impl StandbysView {
    fn sentence(&self) -> String {
        if self.required == 0 {
            return "commits wait for no standby".to_owned();
        }
        let hidden = if self.visible { "" } else { " that this role may see" };
        format!(
            "commits wait for {} ({}); {} streaming{hidden}",
            self.required, self.configured, self.confirmed
        )
    }
}

impl From<Replication> for StandbysView {
    fn from(from: Replication) -> Self {
        let Replication { configured, required, confirmed, visible } = from;
        Self { configured, required, confirmed, visible }
    }
}

impl IncarnationView {
    fn state(&self) -> &'static str {
        match (self.doubted, self.live, self.recovered) {
            (true, _, _) => "IN DOUBT",
            (false, true, _) => "LIVE",
            (false, false, false) => "ENDED",
            (false, false, true) => "RECOVERED",
        }
    }
}

impl From<IncarnationStatus> for IncarnationView {
    fn from(from: IncarnationStatus) -> Self {
        let IncarnationStatus { incarnation, address, live, recovered, doubted, .. } = from;
        Self { incarnation: incarnation.to_string(), address, live, recovered, doubted }
    }
}

impl From<LogEvent> for EventView {
    fn from(from: LogEvent) -> Self {
        let since_1970 = from.at.duration_since(SystemTime::UNIX_EPOCH).ok();
        let at = since_1970.and_then(|since| {
            let seconds = i64::try_from(since.as_secs()).ok()?;
            Timestamp::new(seconds, since.subsec_nanos().cast_signed()).ok()
        });
        Self {
            at,
            kind: from.kind.name(),
            incarnation: from.incarnation.map(|incarnation| incarnation.to_string()),
            who: from.who,
            detail: from.detail,
        }
    }
}
