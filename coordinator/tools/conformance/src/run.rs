//! Plays the rules one after the other. Each begins with a participant that is attached, and without prepared branches.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use pactum_terminal::{Context as _, Exit, Failure, Output};
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::{Cluster, Site};
use crate::database::Database;
use crate::options::Conformance;
use crate::problem::{Problem, broken};
use crate::report::{self, Finding, Report, Verdict};
use crate::rules::{self, Rule};
use crate::stage::Stage;

/// Checks a participant, or lists the rules, and prints the results.
///
/// # Errors
/// The arguments are wrong, or the program does not attach.
pub async fn run(options: Conformance, output: &Output) -> Result<Exit, Failure> {
    if options.list {
        return report::list(&chosen(&options.rule)?, output);
    }
    match check(options, output).await? {
        Some(report) => report.print(output),
        None => Ok(Exit::Interrupted),
    }
}

/// Checks a participant. Returns nothing if it was interrupted.
///
/// # Errors
/// The arguments are wrong, or the program does not attach.
pub async fn check(options: Conformance, output: &Output) -> Result<Option<Report>, Failure> {
    boxed(options, output).await
}

/// In a box, so that it is compiled in this crate and not again in the program.
fn boxed(options: Conformance, output: &Output) -> LocalBoxFuture<'_, Result<Option<Report>, Failure>> {
    Box::pin(stage_and_play(options, output))
}

async fn stage_and_play(options: Conformance, output: &Output) -> Result<Option<Report>, Failure> {
    let chosen = chosen(&options.rule)?;
    let database = match &options.database {
        Some(url) => Some(Database::connect(url).await?),
        None => None,
    };
    let listen = options.listen;
    let cluster = Cluster::start(listen).await.context(format!("this command cannot listen on {listen}"))?;
    let stage = Stage::new(cluster, database, options);
    // Before the program starts, which a signal would otherwise leave running.
    let mut interrupted = signal(SignalKind::interrupt()).context("signals cannot be received")?;
    let mut terminated = signal(SignalKind::terminate()).context("signals cannot be received")?;
    let played = tokio::select! {
        played = play(&stage, &chosen, output) => Some(played),
        _ = interrupted.recv() => None,
        _ = terminated.recv() => None,
    };
    // Without --database, only the participant can end what an interrupted rule has left. It may also prepare once more.
    stage.clean().await;
    stage.kill().await;
    stage.clean().await;
    for left in stage.left().await {
        output.note(format!("{} is still prepared in the database: end it by hand", left.name));
    }
    Ok(played.transpose()?.map(Report::new))
}

/// The rules with these names, or all.
fn chosen(names: &[String]) -> Result<Vec<&'static Rule>, Failure> {
    for name in names {
        if !rules::all().any(|rule| rule.name == name) {
            return Err(Failure::usage(format!("there is no rule {name}"))
                .next("`pactum conformance --list` prints the names"));
        }
    }
    Ok(rules::all().filter(|rule| names.is_empty() || names.iter().any(|name| name == rule.name)).collect())
}

async fn play(stage: &Stage, chosen: &[&'static Rule], output: &Output) -> Result<Vec<Verdict>, Failure> {
    output.hint("starting the program");
    stage.ready().await?;
    check_database(stage).await?;
    output.hint(format!("checking {} rules", chosen.len()));
    let mut findings = Findings::default();
    let mut start = 0;
    for rule in chosen {
        if let Some(option) = rule.needs.option().filter(|_| !rule.needs.is_given(stage)) {
            findings.add(rule, Finding::NotChecked { reason: format!("it needs {option}") });
            continue;
        }
        if let Err(failure) = stage.ready().await {
            // It worked at first, so this is about the rules and not about the arguments.
            findings.add(
                rule,
                Finding::NotChecked { reason: format!("the program no longer starts: {}", failure.line()) },
            );
            continue;
        }
        let mut result = (rule.check)(stage).await;
        if let Some(seen) = stage.has_ended().await {
            result = broken("the program goes on", seen);
        }
        let steps = stage.journal().story(start, &stage.gids());
        let mut is_broken = matches!(result, Err(Problem::Broken { .. }));
        match result {
            Ok(()) => findings.add(rule, Finding::Held),
            Err(Problem::NotChecked(reason)) => findings.add(rule, Finding::NotChecked { reason }),
            Err(Problem::Broken { rule: other, expected, seen }) => {
                let broken =
                    other.and_then(|name| rules::all().find(|rule| rule.name == name)).unwrap_or(rule);
                if broken.name != rule.name {
                    findings.add(rule, Finding::NotChecked { reason: format!("{} is broken", broken.name) });
                }
                findings.add(broken, Finding::Broken { expected, seen, steps: steps.clone() });
            }
        }
        for complaint in stage.journal().complaints(start) {
            is_broken = true;
            if let Some(broken) = rules::all().find(|rule| rule.name == complaint.rule) {
                let (expected, seen) = (complaint.expected, complaint.seen);
                findings.add(broken, Finding::Broken { expected, seen, steps: steps.clone() });
            }
        }
        stage.clean().await;
        start = stage.journal().len();
        if is_broken {
            output.hint(format!("{} does not hold", rule.name));
            // What is broken may have left the program in a state that breaks other rules.
            stage.kill().await;
        }
    }
    Ok(findings.in_order())
}

/// Checks that the work is done in the database that the user has named.
async fn check_database(stage: &Stage) -> Result<(), Failure> {
    let Some(database) = &stage.database else { return Ok(()) };
    let Ok(resource) = stage.resource(Site::First).await else { return Ok(()) };
    let (own, registered) = (database.identity(), resource.identity);
    // An identity of another form is what the rule `identity` is about.
    let is_other = registered.strip_prefix("postgresql:").and_then(|rest| rest.split_once('/'));
    let is_other = is_other.is_some_and(|(system, _)| system.parse::<u64>().is_ok()) && registered != own;
    if !is_other {
        return Ok(());
    }
    Err(Failure::usage("--database is not the database in which the work is done")
        .cause(format!("the participant registered {registered} for {}", resource.resource))
        .cause(format!("--database is {own}")))
}

/// The results so far. What is broken stays broken, even if the rule holds at another time.
#[derive(Default)]
struct Findings(BTreeMap<&'static str, Finding>);

impl Findings {
    fn add(&mut self, rule: &'static Rule, finding: Finding) {
        if !matches!(self.0.get(rule.name), Some(Finding::Broken { .. })) {
            self.0.insert(rule.name, finding);
        }
    }

    fn in_order(mut self) -> Vec<Verdict> {
        rules::all().filter_map(|rule| Some(Verdict { rule, finding: self.0.remove(rule.name)? })).collect()
    }
}
