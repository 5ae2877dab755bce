//! Operators' acts. The coordinator plans the act, the command shows the plan, and the operator confirms it. Then the
//! coordinator does exactly what was planned, or nothing.
//!
//! The request to perform the act contains the plan's hash. If the state has changed since the plan was made, nothing
//! happens and the new plan is shown. The coordinator writes the audit.

mod consent;
mod subject;
mod terms;

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use pactum_proto::error::ErrorCode;

use crate::admin::Admin;
use crate::exit::Exit;
use crate::failure::{Failure, StableCode};
use crate::output::table::gid_end;
use crate::output::view::{ActView, PlanView};
use crate::output::{Output, plan};

pub(crate) use consent::Consent;
pub(crate) use subject::Subject;
pub(crate) use terms::{Lightly, Strictly, Terms, Usually};

/// Whether an act was sent and the answer has not arrived.
static UNDER_WAY: AtomicBool = AtomicBool::new(false);

/// Whether an interrupt now would leave an act's outcome unknown.
pub(crate) fn is_under_way() -> bool {
    UNDER_WAY.load(Ordering::Relaxed)
}

/// Sets whether an interrupt would leave an act's outcome unknown. For acts that need no coordinator.
pub(crate) fn set_under_way(is: bool) {
    UNDER_WAY.store(is, Ordering::Relaxed);
}

/// Plans an act, shows the plan, asks for confirmation if `terms` require it, and performs the act.
pub(crate) async fn act(
    admin: &Admin,
    output: &Output,
    terms: &Terms,
    subject: impl Into<Subject>,
) -> Result<(), Failure> {
    let subject = subject.into();
    let planned = subject.plan(admin).await?;
    let name = if planned.name == "unblock" { "unblock" } else { subject.name() };
    let view = PlanView::new(name, planned.clone());
    show_plan(output, terms, &view)?;
    if let Some(refusal) = &view.refusal {
        let code = StableCode { reason: refusal.reason.clone(), code: refusal.code.clone() };
        return Err(Failure::new(Exit::Refused, &refusal.message).stable_code(Some(code)));
    }
    if terms.dry_run {
        output
            .hint("nothing was done. To do it, repeat the command with --reason TEXT and without --dry-run");
        return Ok(());
    }
    if terms.asks {
        confirm(output, &view.confirmation).await?;
    }
    UNDER_WAY.store(true, Ordering::Relaxed);
    let answer = subject.perform(admin, planned, terms.reason.clone()).await;
    UNDER_WAY.store(false, Ordering::Relaxed);
    match answer {
        Ok(done) => show_done(output, &ActView::new(name, &view.hash, done)),
        Err(failure) if failure.is(ErrorCode::PlanChanged) => {
            Err(changed(admin, output, &subject, failure).await)
        }
        Err(failure) if failure.is(ErrorCode::Unauthenticated) || failure.is(ErrorCode::PermissionDenied) => {
            Err(failure)
        }
        Err(failure) => {
            Err(failure.next("`pactum audit list` shows whether it was started, and how it ended"))
        }
    }
}

/// Shows the plan: as data with `--dry-run`, otherwise as a note for people before the act.
fn show_plan(output: &Output, terms: &Terms, view: &PlanView) -> Result<(), Failure> {
    match (terms.dry_run, output.for_people()) {
        (true, true) => output.text(plan::text(view)),
        (true, false) => output.document(view),
        (false, true) => {
            // With --yes and --quiet the plan is not shown. A refusal is reported as an error in any case.
            if terms.asks || !output.quiet {
                output.note(plan::text(view));
            }
            Ok(())
        }
        (false, false) => Ok(()),
    }
}

fn show_done(output: &Output, done: &ActView) -> Result<(), Failure> {
    if !output.for_people() {
        return output.document(done);
    }
    output.text(format_args!("{} (audit {})", done.summary, done.audit_number))?;
    match &done.transaction {
        Some(transaction) if transaction.has_ended() => {
            output.hint(format_args!("Next: pactum tx show {}", gid_end(transaction.gid())));
        }
        Some(transaction) => {
            output.hint(format_args!("Next: pactum tx watch {}", gid_end(transaction.gid())));
        }
        None => output.hint("Next: pactum audit list"),
    }
    Ok(())
}

/// The error if the state has changed since the plan was made. Shows the new plan.
async fn changed(admin: &Admin, output: &Output, subject: &Subject, failure: Failure) -> Failure {
    let now = match subject.plan(admin).await {
        Ok(now) => PlanView::new(subject.name(), now),
        Err(unplanned) => return failure.cause(format!("no new plan can be made: {unplanned}")),
    };
    let failure = if output.for_people() {
        output.note("the state has changed; the plan as of now:");
        output.note(plan::text(&now));
        failure
    } else {
        now.facts.iter().fold(failure, |failure, fact| failure.cause(format!("now: {fact}")))
    };
    failure.next("nothing was done. Read the new plan, and repeat the command if it is still right")
}

/// Asks the operator to type the word that confirms the plan.
pub(crate) async fn confirm(output: &Output, wanted: &str) -> Result<(), Failure> {
    let wanted = if wanted.is_empty() { "yes" } else { wanted };
    output.note(format_args!("type {wanted} to continue, anything else to cancel:"));
    let typed = tokio::task::spawn_blocking(|| -> io::Result<String> {
        io::stderr().flush()?;
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        Ok(line)
    })
    .await;
    match typed {
        Ok(Ok(line)) if line.trim().eq_ignore_ascii_case(wanted) => Ok(()),
        Ok(Ok(_)) => Err(Failure::new(Exit::Failed, "not confirmed; nothing was done")),
        Ok(Err(error)) => Err(Failure::new(Exit::Failed, "the answer cannot be read").because(&error)),
        Err(error) => Err(Failure::new(Exit::Failed, "the answer cannot be read").because(&error)),
    }
}

/// The protocol's limit.
const WHO_BYTES_MAX: usize = 128;

/// `user@host`. The audit records it if there is no token with a name.
pub(crate) fn who() -> String {
    let user = whoami::username().unwrap_or_else(|_| "unknown".to_owned());
    let host = whoami::hostname().unwrap_or_else(|_| "unknown".to_owned());
    let mut who = format!("{user}@{host}");
    while who.len() > WHO_BYTES_MAX {
        who.pop();
    }
    who
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_acts_is_a_name_at_a_host_within_the_wires_limit() {
        let who = who();
        assert!(who.contains('@') && !who.starts_with('@') && who.len() <= WHO_BYTES_MAX, "{who}");
    }
}
