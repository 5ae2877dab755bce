//! A child process that generates load on command.

pub(crate) mod flood;
pub(crate) mod hand_written;
pub(crate) mod nested;
pub(crate) mod one_branch;
pub(crate) mod one_process;
pub(crate) mod opener;
pub(crate) mod phased;
pub(crate) mod pipeline;
pub(crate) mod rows;
pub(crate) mod submit;
pub(crate) mod worker;

use pactum_sandbox::{Parent, report};
use pactum_terminal::{Context as _, Failure};

use self::worker::{Length, drive};
use crate::harness::wire::{Report, Run, UNCLEAR, Work};
use crate::participant::bank::Script;

/// Carries out commands until stdin ends.
pub(super) async fn run(parent: &mut Parent) -> Result<(), Failure> {
    report(&Report::READY);
    while let Some(run) = parent.order::<Run>().await.context(UNCLEAR)? {
        let Run { work, in_flight, warm_up, measure, done_min, statements } = run;
        let scripts = Script::pair(statements);
        let time = Length { warm_up, measure, done_min };
        let measured = match work {
            Work::Submit(work) => drive(submit::workers(&work, in_flight).await?, time).await,
            Work::UnarySubmit(work) => drive(submit::unary(&work, in_flight).await?, time).await,
            Work::Nothing { coordinator } => {
                drive(submit::nothing(&coordinator, in_flight).await?, time).await
            }
            Work::Rows(work) => drive(rows::workers(&work, in_flight).await?, time).await,
            Work::Transfer(work) => drive(submit::transfers(&work, in_flight).await?, time).await,
            Work::HandWritten(work) => {
                let pools = hand_written::Pools::open(&work).await?;
                let measured = drive(pools.workers(in_flight, &scripts), time).await;
                pools.close().await;
                measured
            }
            Work::OneProcess(work) => {
                let service = one_process::Service::open(&work).await?;
                let measured = drive(service.workers(in_flight, &scripts), time).await;
                service.close().await;
                measured
            }
            Work::Nested(work) => drive(nested::workers(&work, in_flight, &scripts).await?, time).await,
            Work::OneDatabase(work) => {
                drive(hand_written::in_one_database(&work, in_flight).await?, time).await
            }
            Work::OneBranch(work) => {
                let (participant, workers) = one_branch::start(&work, in_flight).await?;
                let measured = drive(workers, time).await;
                participant.shutdown().await;
                measured
            }
        };
        report(&Report::Ended(measured));
    }
    Ok(())
}
