//! A child process that generates load on command.

pub(crate) mod hand_written;
pub(crate) mod nested;
pub(crate) mod one_branch;
pub(crate) mod one_process;
pub(crate) mod rows;
mod script;
pub mod submit;
pub(crate) mod worker;

use pactum_process::{Parent, report};
use pactum_terminal::{Context as _, Failure};

use self::hand_written::{HandWritten, OneDatabase};
use self::nested::Nested;
use self::script::Script;
use self::submit::{Submitter, Transferring};
use self::worker::{Length, drive};
use crate::harness::wire::{Report, Run, UNCLEAR, Work};
use crate::participant::bank::pool;

/// Carries out commands until stdin ends.
pub(super) async fn run(parent: &mut Parent) -> Result<(), Failure> {
    report(&Report::READY);
    while let Some(run) = parent.order::<Run>().await.context(UNCLEAR)? {
        let Run { work, in_flight, warm_up, measure, done_min, shape } = run;
        let script = Script::new(shape);
        let time = Length { warm_up, measure, done_min };
        let measured = match work {
            Work::Submit(work) => drive(vec![Submitter::open(work).await?; in_flight], time).await,
            Work::UnarySubmit(work) => drive(submit::unary(&work, in_flight).await?, time).await,
            Work::Nothing { coordinator } => {
                drive(submit::nothing(&coordinator, in_flight).await?, time).await
            }
            Work::Rows(work) => drive(rows::workers(&work, in_flight).await?, time).await,
            Work::Transfer(work) => drive(vec![Transferring::open(work).await?; in_flight], time).await,
            Work::HandWritten(work) => {
                let service = HandWritten::open(&work, script).await?;
                let measured = drive(vec![service.clone(); in_flight], time).await;
                service.close().await;
                measured
            }
            Work::OneProcess(work) => {
                let service = one_process::Service::open(&work, script).await?;
                let measured = drive(vec![service.clone(); in_flight], time).await;
                service.pactum.shutdown().await;
                measured
            }
            Work::Nested(work) => drive(vec![Nested::open(&work, script).await?; in_flight], time).await,
            Work::OneDatabase { bank, connections } => {
                drive(vec![OneDatabase(pool(&bank, connections).await?); in_flight], time).await
            }
            Work::OneBranch(work) => {
                let (participant, worker) = one_branch::start(&work).await?;
                let measured = drive(vec![worker; in_flight], time).await;
                participant.shutdown().await;
                measured
            }
        };
        report(&Report::Ended(measured));
    }
    Ok(())
}
