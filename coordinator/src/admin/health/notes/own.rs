//! Builds the *note* of this coordinator: the status record that it writes to the log for the other coordinators. The
//! note has only what the coordinator knows without asking the log or a participant.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use pactum_core::id::ResourceName;
use pactum_proto::v1;
use pactum_timers::coordinator::{NOTES_PERIOD, ORDINARY_DOUBT, REPORT_KEPT};

use crate::admin::Admin;
use crate::admin::health::list::causes;
use crate::admin::health::onsets::LIST_VALID;
use crate::admin::inspect::find::Found;
use crate::admin::inspect::show::{self, Surroundings};
use crate::metrics::{Series, not_ready};
use crate::status::kind::{self, LOG, ProblemKind};
use crate::status::note::{Driven, NodeNote};

/// A note lists at most `DRIVEN_MAX` transactions, oldest first. Only the first `WITH_STEPS_MAX` of them include their
/// history of protocol steps.
const DRIVEN_MAX: usize = 256;
const WITH_STEPS_MAX: usize = 16;

/// The log is slow if the 99th percentile of its writes stays above this for that long.
const LOG_SLOW: Duration = Duration::from_millis(250);
const LOG_SLOW_FOR: Duration = Duration::from_mins(10);

/// How often a coordinator may be taken for dead within that time.
const ENDINGS_MAX: usize = 2;
const ENDINGS_WITHIN: Duration = Duration::from_mins(30);

impl Admin {
    pub(super) async fn own_note(&self) -> NodeNote {
        let mut attached: Vec<_> =
            self.registry.sessions().iter().flat_map(|session| session.attached()).collect();
        attached.sort_by(|a, b| (&a.resource, &a.instance).cmp(&(&b.resource, &b.instance)));

        let latest = self.latest.newer_than(LIST_VALID);
        let listed = latest.iter().flat_map(|overview| &overview.problems);
        let listed =
            listed.map(|problem| v1::Problem { transactions: Vec::new(), ..problem.clone() }).collect();

        let mut observed = self.problems_of_node();
        observed.extend(self.problems_of_resources());
        let is_alone = !attached.iter().any(|it| it.node.name == self.notes.node.name);
        if is_alone && observed.is_empty() {
            observed.extend(self.unattached_gateway());
        }

        NodeNote {
            node: self.notes.node.clone(),
            incarnation: self.lifecycle.own().map_or_default(|own| own.as_uuid().as_bytes().to_vec()),
            coordinators: self.lifecycle.members().len() as u64,
            attached,
            observed,
            listed,
            aborts: self.metrics.aborts().recent(),
            driven: self.driven().await,
            committing: if self.lifecycle.members().len() > 1 {
                self.metrics.committing(3 * NOTES_PERIOD.get())
            } else {
                Vec::new()
            },
        }
    }

    /// Creates a problem that concerns this process.
    fn problem_here(&self, kind: ProblemKind, cause: &str) -> v1::Problem {
        let v1::Node { name, host, .. } = &self.notes.node;
        v1::Problem { host: host.clone(), ..kind.at(name, &format!("{name} {cause}")) }
    }

    pub(in crate::admin) fn takes_no_transactions(&self, why: &str) -> v1::Problem {
        self.problem_here(kind::NODE_NOT_READY, &format!("takes no transactions: {why}"))
    }

    /// Overload is no fault of the coordinator, and applications try again.
    pub(in crate::admin) fn overloaded(&self, why: &str) -> v1::Problem {
        let next = "applications retry by themselves; if this lasts, add coordinators or check how fast the log writes";
        let problem = self.problem_here(kind::NODE_NOT_READY, &format!("is overloaded: {why}"));
        v1::Problem { concern: v1::Concern::Warning.into(), next: next.to_owned(), ..problem }
    }

    /// Creates the problem which says that the notes could not be read or written, so that the list of problems may be
    /// out of date.
    pub(super) fn notes_not_exchanged(&self, why: &str) -> v1::Problem {
        let name = &self.notes.node.name;
        let cause = format!(
            "this list may be out of date, because {name} cannot read or write the table pactum.notes: {why}"
        );
        let next = "remove the cause that the error names, or end the session that locks the table";
        v1::Problem { next: next.to_owned(), ..kind::NOTES_MISSING.at(LOG, &cause) }
    }

    /// Whether this coordinator is expected to accept transactions now. It is not expected to during startup or
    /// shutdown, nor while the log is down, which is reported as a problem of its own.
    fn should_be_ready(&self) -> bool {
        self.lifecycle.own().is_some() && !self.lifecycle.is_draining() && self.lifecycle.is_log_available()
    }

    fn problems_of_node(&self) -> Vec<v1::Problem> {
        let mut all = Vec::new();
        let reasons = not_ready(&self.lifecycle);
        if !self.lifecycle.is_log_available() {
            let why = self.lifecycle.log_problem();
            let cause =
                format!("the log cannot be written: {}", why.as_deref().unwrap_or("no reason is known"));
            let since = SystemTime::now().checked_sub(self.lifecycle.outages.log_away_for()).map(Into::into);
            all.push(v1::Problem { since, ..kind::LOG_UNAVAILABLE.at(LOG, &cause) });
        } else if !reasons.is_empty() && self.should_be_ready() {
            all.push(self.takes_no_transactions(&reasons.join("; ")));
        } else if self.shards.is_shedding() {
            all.push(self.overloaded("it refuses some new transactions"));
        }
        if self.history.is_log_slower_than(LOG_SLOW, LOG_SLOW_FOR) {
            all.push(
                kind::LOG_SLOW
                    .at(LOG, "for ten minutes, one in a hundred writes to the log has taken over 250 ms"),
            );
        }
        if self.lifecycle.endings_within(ENDINGS_WITHIN) > ENDINGS_MAX {
            let cause = "was taken for dead three times in half an hour, and its undecided transactions aborted each time";
            all.push(self.problem_here(kind::NODE_STALLING, cause));
        }

        if self.notes.board.is_only_here()
            && self.log.kind() == "postgres"
            && self.lifecycle.members().len() > 1
        {
            let cause = "this list lacks what other coordinators see, because the table pactum.notes is missing or may not be used";
            all.push(kind::NOTES_MISSING.at(LOG, cause));
        }
        if self.lifecycle.recovery().stuck > 0 {
            let cause = "cannot finish the commits of an ended coordinator, because a record in the log cannot be read";
            all.push(self.problem_here(kind::RECOVERY_STUCK, cause));
        }
        for (file, why) in self.metrics.reloads().problems() {
            all.extend(why.map(|why| {
                self.problem_here(kind::RELOAD_FAILED, &format!("cannot use its changed {file} file: {why}"))
            }));
        }
        all
    }

    /// The problem of a gateway around this coordinator whose databases are neither attached nor reported as unfit.
    fn unattached_gateway(&self) -> Option<v1::Problem> {
        let v1::Node { role, address, since, .. } = &self.notes.node;
        let has_started = kind::time(*since).elapsed().is_ok_and(|age| age >= REPORT_KEPT.get());
        let cause = format!(
            "serves no database: check that it reaches its own coordinator {address} (setting `advertise`)"
        );
        (role == "gateway" && has_started && self.should_be_ready())
            .then(|| self.problem_here(kind::NODE_NOT_READY, &cause))
    }

    fn problems_of_resources(&self) -> Vec<v1::Problem> {
        let lately = Instant::now().checked_sub(NOTES_PERIOD.get() / 2).unwrap_or_else(Instant::now);
        let mut all: Vec<_> = self.reported_since(lately).iter().filter_map(causes::reported).collect();
        all.retain(|problem| kind::DATABASE_UNFIT.includes(problem));

        for (resource, reports) in self.lifecycle.outages.reports() {
            let Some((_, why, since)) = reports.iter().min_by_key(|(_, _, since)| since) else { continue };
            let cause = match self
                .only_cut_off(&resource, |instance| reports.iter().any(|report| report.0 == instance))
            {
                None => format!("{resource} is down: {why}"),
                Some(processes) => format!("{resource} cannot be reached from {processes}: {why}"),
            };
            all.push(v1::Problem {
                since: Some((*since).into()),
                ..kind::DATABASE_DOWN.at(resource.as_str(), &cause)
            });
        }

        // Report the resources that still have prepared branches of aborted transactions, because no participant was
        // connected to roll them back.
        for (resource, left) in self.registry.left_prepared.all() {
            if left.since.elapsed() >= ORDINARY_DOUBT.get()
                && !self.registry.sessions().is_attached(&resource)
            {
                all.push(v1::Problem {
                    since: SystemTime::now().checked_sub(left.since.elapsed()).map(Into::into),
                    transactions_affected: left.count,
                    ..causes::absent(resource.as_str())
                });
            }
        }
        all.extend(self.failing(&all.iter().map(|problem| problem.part.clone()).collect()));
        all
    }

    /// The problems of resources at which nothing commits. Failures that an outage explains are forgotten, so that they end
    /// with it. An application that rolls back beside an outage has probably met it, in whichever resource.
    fn failing(&self, broken: &BTreeSet<String>) -> Vec<v1::Problem> {
        let failures = self.metrics.failures();
        let is_log_down = !self.lifecycle.is_log_available();
        failures.forget(|series| {
            is_log_down || series.involves(broken) || !(series.is_urgent || broken.is_empty())
        });

        let problem = |series: &Series| {
            let (kind, resource) = (kind::TRANSACTIONS_FAILING, series.resource());
            let cause =
                format!("transactions keep failing at {resource}, and none commits: {}", series.message);
            v1::Problem {
                concern: if series.is_urgent { v1::Concern::Critical } else { v1::Concern::Warning }.into(),
                since: Some(series.since.into()),
                transactions_affected: series.aborts,
                ..kind.at(resource, &cause)
            }
        };
        failures.problems().iter().map(problem).collect()
    }

    /// Names the processes that cannot reach a resource, provided that other processes can. Otherwise returns `None`.
    fn only_cut_off(
        &self,
        resource: &ResourceName,
        has_reported: impl Fn(pactum_core::id::InstanceId) -> bool,
    ) -> Option<String> {
        let sessions = self.registry.sessions();
        let (cut_off, others): (Vec<_>, Vec<_>) =
            sessions.of_resource(resource).partition(|it| has_reported(it.instance));
        let names: Vec<String> = cut_off.iter().map(|session| session.node().name).collect();
        (!names.is_empty() && !others.is_empty()).then(|| names.join(", "))
    }

    /// Returns this coordinator's oldest in-doubt transactions, with their attempts and errors.
    async fn driven(&self) -> Vec<Driven> {
        let shards = self.shards.in_doubt(Arc::from([])).await.unwrap_or_default();
        let mut views: Vec<_> = shards.into_iter().flat_map(|shard| shard.shown).collect();
        views.sort_by_key(|(view, age)| (Reverse(*age), view.id.gid));

        // Leave out the facts that come from the log (`doubted` and `surviving`), because the other coordinators read
        // these themselves.
        let around = Surroundings {
            own: self.lifecycle.own(),
            members: self.lifecycle.members(),
            doubted: None,
            surviving: BTreeSet::new(),
            log_problem: self.lifecycle.log_problem(),
            registry: Arc::clone(&self.registry),
        };

        let mut driven = Vec::new();
        for (view, in_doubt_for) in views.into_iter().take(DRIVEN_MAX) {
            let gid = view.id.gid;
            let mut shown = show::transaction(&Found { open: Some(view), stored: None }, &around);
            shown.driven_by.clone_from(&self.notes.node.address);
            if driven.len() < WITH_STEPS_MAX {
                shown.steps =
                    self.shards.steps(gid).await.unwrap_or_default().into_iter().map(show::step).collect();
            }
            driven.push(Driven {
                transaction: shown,
                in_doubt_seconds: in_doubt_for.unwrap_or_default().as_secs(),
            });
        }
        driven
    }
}
