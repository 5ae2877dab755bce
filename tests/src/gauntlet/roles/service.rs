//! A service that has all banks' databases and an embedded coordinator. It makes transfers like an application.

use std::sync::Arc;

use pactum::embedded::Config;
use pactum::{Pactum, Participant};

use super::application::{Banks, transfer};
use super::teller::Teller;
use super::{Shared, bank, coordinator, retried};
use crate::gauntlet::arguments::RoleArguments;
use crate::gauntlet::ledger::BANKS;

/// Transfers at once, and connections to each bank. With fewer connections, transfers that have one for their first bank
/// could all wait for one to the second.
const ALL_MAX: u8 = if cfg!(debug_assertions) { 8 } else { 50 };

pub(super) async fn run(arguments: RoleArguments, shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut banks = Vec::new();
    let all = BANKS.into_iter().zip(arguments.databases.iter().map(String::as_str));
    let gateways = if arguments.gateways { BANKS.len() } else { 0 };
    for (name, url) in all.clone().skip(gateways) {
        banks.push(Teller::open(name, url, ALL_MAX.into(), &arguments).await?);
    }
    // A database may be restarting.
    let (pactum, participant) =
        retried("the service cannot start yet", || start(&arguments, &banks, &shared)).await;
    for bank in all.take(gateways) {
        let gateway = Teller::start_gateway(&pactum, bank, ALL_MAX.into(), &bank::observer(&shared)).await?;
        banks.push(gateway);
    }
    transfer(arguments, Arc::clone(&shared), pactum.clone(), Banks::Own(banks.clone()), ALL_MAX.into())
        .await?;
    let violations = participant.iter().map(Participant::violations).sum::<u64>()
        + banks.iter().map(Teller::violations).sum::<u64>();
    shared.reporter.update(|status| status.violations = violations);
    pactum.shutdown().await;
    if let Some(participant) = participant {
        participant.shutdown().await;
    }
    Ok(())
}

async fn start(
    arguments: &RoleArguments,
    banks: &[Teller],
    shared: &Arc<Shared>,
) -> Result<(Pactum, Option<Participant>), Box<dyn std::error::Error>> {
    let observer = Arc::clone(shared);
    let observer =
        pactum_coordinator::observe::Observer::new(move |step| coordinator::on_step(&observer, step));
    let config =
        Config { observer, log_standbys_min: arguments.standbys_min.unwrap_or(0), ..Config::default() };
    let pactum = Pactum::embedded_strict_with(&arguments.database).config(config).start().await?;
    if banks.is_empty() {
        return Ok((pactum, None));
    }
    let builder = pactum.participant().observer(bank::observer(shared));
    let participant = banks.iter().fold(builder, |builder, bank| bank.join(builder)).start().await?;
    Ok((pactum, Some(participant)))
}
