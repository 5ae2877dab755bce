//! One process of a bank: a participant with the SDK, and the bank's own service.

use std::sync::Arc;
use std::time::Duration;

use pactum::observe::{Observer, Step};
use pactum::{Pactum, Participant};
use tokio::net::TcpListener;

use super::teller::Teller;
use super::{Shared, ready, retried};
use crate::gauntlet::arguments::RoleArguments;
use crate::gauntlet::work::Work;
use crate::role::answer;

/// The maximum number of open local transactions.
///
/// It is lower without optimisation. Then the password hashing of each new connection takes a good part of a second,
/// and all connections are opened again after each kill of the server or the process.
const CONNECTIONS_MAX: u32 = if cfg!(debug_assertions) { 16 } else { 100 };
/// How often the status is updated.
const REPORT: Duration = Duration::from_millis(100);

pub(super) async fn run(arguments: RoleArguments, shared: Arc<Shared>) -> anyhow::Result<()> {
    let observer = observer(&shared);
    let (bank, participant) = if arguments.gateways {
        let pactum = Pactum::builder_strict(arguments.coordinators.clone()).connect_lazy()?;
        let database = (&*arguments.name, &*arguments.database);
        (Teller::start_gateway(&pactum, database, CONNECTIONS_MAX, &observer).await?, None)
    } else {
        let bank = Teller::open(&arguments.name, &arguments.database, CONNECTIONS_MAX, &arguments).await?;
        let builder =
            || Participant::builder_strict(arguments.coordinators.clone()).observer(observer.clone());
        // Its database may be restarting.
        let participant = retried("the participant cannot start yet", || bank.join(builder()).start()).await;
        (bank, Some(participant))
    };
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    ready(listener.local_addr()?);
    let serve = async {
        loop {
            let (socket, _) = listener.accept().await?;
            let bank = bank.clone();
            tokio::spawn(async move {
                answer(socket, Work::parse, async |context, work| bank.work(&context, &work).await).await;
            });
        }
    };
    let reports = async {
        let mut every = tokio::time::interval(REPORT);
        loop {
            every.tick().await;
            let violations = bank.violations() + participant.as_ref().map_or(0, Participant::violations);
            shared.reporter.update(|status| status.violations = violations);
        }
    };
    tokio::select! {
        result = serve => return result,
        () = reports => {}
        () = shared.end.cancelled() => {}
    }
    if let Some(participant) = participant {
        participant.shutdown().await;
    }
    Ok(())
}

pub(super) fn observer(shared: &Arc<Shared>) -> Observer {
    let shared = Arc::clone(shared);
    Observer::new(move |step| saw(&shared, step))
}

/// Counts transactions in flight: from Prepare, or from being found prepared, to the acknowledgement.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others begin or end nothing, whatever is added")]
fn saw(shared: &Shared, step: &Step) {
    match step {
        Step::PrepareReceived { gid, .. } | Step::InquirySent { gid, .. } => shared.reporter.began(*gid),
        Step::Prepared { gid, .. } => shared.reporter.promised(*gid),
        // A branch that is not prepared has ended with its vote.
        Step::VoteSent { gid, .. } => shared.reporter.ended_unless_promised(*gid),
        Step::AckSent { gid, .. } => shared.reporter.ended(*gid),
        _ => {}
    }
    if let Step::RecoveryScanned { found, .. } = step {
        if *found > 0 {
            shared.passed_having_found(*found as u64, step.name());
        }
    } else {
        shared.passed(step.name());
    }
}
