//! `pactum branch finish`: ends prepared branches as the log says, or with `--overrule` one branch by hand.
//!
//! It is safe to repeat the command, and to run it twice at once: each step first checks the current state. If the
//! command is killed, a branch is either still prepared or has ended as planned. The audit then has an entry for the
//! beginning, and none for the end.

use std::io::{self, IsTerminal};

use clap::{Args, ValueEnum};
use pactum_coordinator::decision_log::Access;
use pactum_coordinator::given_id::GivenId;
use pactum_core::id::PreparedName;
use pactum_core::outcome::{Decision, LookUpResult};
use pactum_core::verdict::{ExecutionOutcome, Wish};
use pactum_proto::error::ErrorCode;

use super::act::Done;
use super::log::LogReader;
use super::plan::{Known, Plan};
use super::record::Actor;
use super::scan::Prepared;
use super::select::Meant;
use super::view::BranchView;
use super::{PLACES, Places, Site};
use crate::act::{Consent, confirm, set_under_way};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::Output;
use crate::output::table::gid_tail;

/// The options of `finish`.
#[derive(Debug, Args)]
#[command(after_help = PLACES)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line option")]
#[group(id = "which", required = true, multiple = false, args = ["ids", "all"])]
pub(crate) struct Finish {
    #[command(flatten)]
    places: Places,
    /// A gid, its beginning or end (at least 4 digits), or a branch's full name
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Every branch that can be finished
    #[arg(long, conflicts_with = "overrule")]
    all: bool,
    /// Why; kept in the audit
    #[arg(long)]
    reason: String,
    /// Who acts, for the audit [default: the system's user]
    #[arg(long, env = "PACTUM_WHO", value_name = "NAME")]
    who: Option<String>,
    /// End one branch by hand, against the decision or if none can be known: a heuristic outcome. The variable
    /// `PACTUM_YES` does not confirm this
    #[arg(long, value_name = "HOW")]
    overrule: Option<How>,
    /// With --overrule: do not wait for a log that cannot be reached. Refused if the log answers
    #[arg(long)]
    log_unreachable: bool,
    /// With --overrule and --cluster: the decision log of that cluster is lost for good. Use it only if you are sure:
    /// Pactum cannot check it
    #[arg(long, requires = "cluster", conflicts_with = "log_unreachable")]
    log_lost: bool,
    /// Also abort undecided transactions whose coordinator is still running
    #[arg(long)]
    close_owned: bool,
    /// Commit a branch although one that commits before it may still be prepared. The variable `PACTUM_YES` does not
    /// confirm this
    #[arg(long)]
    out_of_order: bool,
    #[command(flatten)]
    consent: Consent,
    /// Show the plan and do nothing
    #[arg(long)]
    dry_run: bool,
}

/// How to end the overruled branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum How {
    /// Commit it.
    Commit,
    /// Roll it back.
    Rollback,
}

/// The same limit as in the coordinators' protocol.
const REASON_CHARS_MAX: usize = 512;

/// A branch, what is known about it, and what will be done.
pub(super) type Planned = (Prepared, Known, Plan);

impl Finish {
    /// Runs the command.
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        if self.reason.trim().is_empty() || self.reason.chars().count() > REASON_CHARS_MAX {
            return Err(Failure::usage(format!("--reason must be 1 to {REASON_CHARS_MAX} characters")));
        }
        // clap cannot check this: it ignores `requires` if the required option conflicts with a given one.
        if (self.log_unreachable || self.log_lost) && self.overrule.is_none() {
            return Err(Failure::usage(
                "--log-unreachable and --log-lost need --overrule: nothing else can be done without the log",
            ));
        }
        let meant = self.ids.iter().map(|id| Meant::parse(id)).collect::<Result<Vec<_>, _>>()?;
        let can_ask = output.for_people() && !global.no_input && io::stdin().is_terminal();
        let is_confirmed = self.consent.confirms(self.overrule.is_some() || self.out_of_order);
        if !(is_confirmed || self.dry_run || can_ask) {
            return Err(Failure::usage("this command asks for confirmation, and cannot ask here")
                .code(ErrorCode::ConfirmationNeeded)
                .next("add --yes if you are sure, or --dry-run to see the plan"));
        }
        let access = if self.dry_run { Access::Read } else { Access::Change };
        let mut site = self.places.open(global, access).await?;
        if self.log_lost {
            site.without_log()?;
        }
        let without_log = self.log_lost || self.log_unreachable && site.log.is_unreachable();
        let close_owned = self.close_owned;
        let wish = match self.overrule {
            None => Wish::Finish { close_owned },
            Some(How::Commit) => Wish::Overrule { end: Decision::Commit, without_log, close_owned },
            Some(How::Rollback) => Wish::Overrule { end: Decision::Abort, without_log, close_owned },
        };
        // Without the log, only `--overrule` with `--log-lost` or `--log-unreachable` can continue. The latter requires
        // that the log's server does not answer.
        if site.log.failure().is_some() && !without_log {
            let failure = site.no_log();
            return Err(if self.log_unreachable {
                failure.cause("--log-unreachable is only allowed if the log's server does not answer")
            } else {
                failure
            });
        }
        let found = site.look().await?;
        let others = if self.all { Vec::new() } else { site.others().await? };
        let mut gone = Vec::new();
        let places = if self.all {
            (0..found.len()).collect()
        } else {
            let mut places = std::collections::BTreeSet::new();
            for meant in meant.iter().cloned() {
                match meant.among(&found)? {
                    these if these.is_empty() => match site.of_other_cluster(&meant, &others) {
                        Some(failure) => return Err(failure),
                        None => gone.push(meant),
                    },
                    these => places.extend(these),
                }
            }
            places
        };
        let plan = |(branch, known): (Prepared, Known)| {
            let plan = known.plan(wish);
            (branch, known, plan)
        };
        let chosen = found.into_iter().enumerate().filter(|(place, _)| places.contains(place));
        let mut chosen: Vec<Planned> = chosen.map(|(_, found)| plan(found)).collect();
        if self.overrule.is_some() && chosen.len() + gone.len() != 1 {
            let names: Vec<String> = chosen.iter().map(|(branch, ..)| branch.name.to_string()).collect();
            return Err(Failure::usage("--overrule ends one branch, but several match")
                .cause(names.join(", "))
                .next("give the full name of one branch"));
        }
        if self.all {
            // `--all` means all that can be finished, so the others are no failure.
            for (branch, _, plan) in &chosen {
                if let Plan::Leave(refusal) = plan {
                    output.note(format_args!("{} stays prepared: {}", branch.name, refusal.why));
                }
            }
            chosen.retain(|(_, _, plan)| !matches!(plan, Plan::Leave(_)));
        }
        chosen.sort_by_key(super::turn::place);
        if !self.out_of_order {
            site.keep_order(&mut chosen).await;
        }
        site.examine(&mut chosen, output).await;
        if output.for_people() && !chosen.is_empty() {
            output.note(site.page(&chosen, false));
        }
        if self.dry_run {
            return dry_run(&site, output, &chosen);
        }
        if !is_confirmed && chosen.iter().any(|(_, _, plan)| !matches!(plan, Plan::Leave(_))) {
            confirm(output, &wanted(&chosen)).await?;
        }
        let actor = Actor::new(self.who, self.reason);
        let finished = site.finish(output, &actor, wish, chosen, gone).await;
        if self.overrule.is_none() {
            site.confirm_committed(&actor, &meant, output).await;
        }
        finished
    }
}

impl Site {
    /// Continues without a log, for a cluster whose log is lost. The log of another cluster is ignored. If a server
    /// answers but the log cannot be opened, this is refused, because the log may still exist there.
    fn without_log(&mut self) -> Result<(), Failure> {
        let is_refused = matches!(self.log, LogReader::Closed { .. });
        if is_refused && !self.log.is_unreachable() && !self.log.is_missing() {
            let why = "--log-lost was given, but the log may still exist";
            return Err(self.no_log().cause(why).next(
                "find out why it cannot be opened; if the log of that cluster is lost after all, give no log \
                 (--log, PACTUM_LOG, the configuration file)",
            ));
        }
        if self.log.cluster().is_some_and(|cluster| Some(cluster) == self.cluster.as_ref()) {
            return Err(Failure::usage("--log-lost was given, but the log of that cluster answers")
                .next("omit --log-lost: the log knows what was decided"));
        }
        self.log = LogReader::NotNamed;
        Ok(())
    }

    async fn finish(
        &mut self,
        output: &Output,
        actor: &Actor,
        wish: Wish,
        chosen: Vec<Planned>,
        gone: Vec<Meant>,
    ) -> Result<Exit, Failure> {
        let count = chosen.len() + gone.len();
        let (mut done, mut failures) = (Vec::new(), Vec::new());
        for meant in gone {
            match self.gone(&meant).await {
                Ok(told) => output.note(told),
                Err(failure) => failures.push(failure),
            }
        }
        for (branch, known, plan) in chosen {
            set_under_way(true);
            let ended = self.act(actor, wish, &branch, known, plan).await;
            set_under_way(false);
            match ended {
                Ok(one) => {
                    tell(output, &one)?;
                    done.push(one);
                }
                Err(failure) => failures.push(failure),
            }
        }
        if output.format == Format::Json {
            output.document(&serde_json::json!({ "database": self.shown(), "branches": done }))?;
        }
        if count == 0 {
            output.note("there is nothing to finish");
        }
        if !done.is_empty() && failures.is_empty() {
            output.hint(
                "Next: pactum branch list shows what is still prepared. Give it all databases of the transactions",
            );
        }
        if count == 1
            && let Some(only) = failures.pop()
        {
            return Err(only);
        }
        for failure in &failures {
            output.failure(failure);
        }
        Ok(match failures.first() {
            None => Exit::Ok,
            Some(_) if failures.len() < count => Exit::Partial,
            Some(first) if failures.iter().all(|failure| failure.exit() == first.exit()) => first.exit(),
            Some(_) => Exit::Failed,
        })
    }

    /// Handles an id without a prepared branch. The log and the evidence tell how the branch ended, so that a repeated
    /// command reports the result of the first. A branch that ended as decided is no failure.
    async fn gone(&mut self, meant: &Meant) -> Result<String, Failure> {
        let shown = self.shown();
        let absent = |why: &str| {
            Failure::new(Exit::NotFound, format!("no prepared branch in {shown} matches {meant}"))
                .cause(why)
                .code(ErrorCode::BranchNotPrepared)
                .next("list the prepared branches: pactum branch list")
        };
        let gid = match meant {
            Meant::Name(PreparedName { id, .. }) | Meant::Transaction(GivenId::Whole(id)) => id.gid,
            Meant::Transaction(GivenId::Gid(gid)) => *gid,
            Meant::Transaction(GivenId::Part(_) | GivenId::Ends(..)) => {
                return Err(absent("a part of a gid can only match prepared branches"));
            }
        };
        let LogReader::Open { log, .. } = &self.log else {
            return Err(absent("the log cannot be read, so the decision is unknown"));
        };
        let cluster = log.cluster().clone();
        let found = match log.look_up(&[gid]).await {
            Ok(mut found) => found.pop(),
            Err(error) => return Err(absent("the log did not answer").because(&error)),
        };
        let record = match found {
            Some(LookUpResult::Stands(record)) => record,
            Some(LookUpResult::Forgotten) => return Err(absent("the log no longer has records of that age")),
            Some(LookUpResult::NoRecord | LookUpResult::Unknown) | None => {
                return Err(absent("the log has no record of it"));
            }
        };
        if record.decision == Decision::Abort {
            return Ok(format!(
                "{meant} is not prepared here, and the log says abort: nothing is left to do here"
            ));
        }
        let meant_branch = |branch: &&pactum_core::outcome::DecidedBranch| match meant {
            Meant::Name(name) => branch.branch.id == name.branch,
            Meant::Transaction(_) => true,
        };
        let mut told = Vec::new();
        for decided in record.branches.iter().filter(meant_branch) {
            let name = PreparedName { cluster: cluster.clone(), id: record.id, branch: decided.branch.id };
            match self.execution_outcome(&name, &decided.evidence).await? {
                ExecutionOutcome::Committed => told.push(decided.branch.id),
                ExecutionOutcome::Aborted => {
                    return Err(Failure::new(
                        Exit::Refused,
                        format!(
                            "branch {} of {gid} was rolled back here, but the log says commit",
                            decided.branch.id
                        ),
                    )
                    .cause("it was ended by hand: a heuristic outcome, which coordinators detect by evidence")
                    .code(ErrorCode::BranchNotPrepared));
                }
                ExecutionOutcome::InProgress | ExecutionOutcome::Unprovable => {}
            }
        }
        if told.is_empty() {
            return Err(absent("the log says commit, but this database has no trace of its branches"));
        }
        Ok(format!(
            "{meant} is no longer prepared here: it has committed, as the log says; nothing is left to do here"
        ))
    }
}

fn tell(output: &Output, done: &Done) -> Result<(), Failure> {
    match output.format {
        Format::Json => Ok(()),
        Format::Jsonl => output.line(done),
        Format::Table => {
            let closed = if done.closed { ", after its transaction was closed in the log" } else { "" };
            let audit = done.audit_number.map_or_default(|number| format!(" (audit {number})"));
            let heuristic =
                done.heuristic.map_or_default(|outcome| format!("; a heuristic outcome: {outcome}"));
            output.text(format_args!("{}  {}{closed}{heuristic}{audit}", done.name, done.did))?;
            for note in &done.notes {
                output.note(note);
            }
            Ok(())
        }
    }
}

fn dry_run(site: &Site, output: &Output, chosen: &[Planned]) -> Result<Exit, Failure> {
    let views: Vec<_> = chosen
        .iter()
        .map(|(branch, known, plan)| BranchView::new(site.database(branch).name(), branch, known, plan))
        .collect();
    match output.format {
        Format::Table => output.hint("nothing was done"),
        Format::Json => {
            let database = site.shown();
            output
                .document(&serde_json::json!({ "database": database, "dry_run": true, "branches": views }))?;
        }
        Format::Jsonl => {
            for view in views {
                output.line(&view)?;
            }
        }
    }
    Ok(Exit::Ok)
}

/// What the user must type to confirm: the end of the gid, or the number of branches if there are several.
fn wanted(chosen: &[Planned]) -> String {
    match chosen {
        [(branch, ..)] => gid_tail(branch.name.id.gid),
        several => several.len().to_string(),
    }
}
