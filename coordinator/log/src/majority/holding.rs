//! Holds all servers that answer. A majority is enough, but with fewer than all, a commit that is under way can be unclear.

use std::sync::Arc;

use pactum_core::id::TransactionId;
use pactum_core::snapshot::Standing;

use super::server::{Servers, answers};
use crate::postgres::{PostgresLog, hold};
use crate::{DecisionLog as _, DecisionLogError, Hold};

pub(super) async fn hold(servers: &Servers) -> Result<Box<dyn Hold>, DecisionLogError> {
    let answering = |log: Arc<PostgresLog>, _| async move { log.standings(&[]).await.map(|_| log) };
    let mut logs = servers.ask_patiently(answering).await?;
    // All holders take their turns in the same order.
    logs.sort_by_cached_key(|told| servers.all()[told.place].to_string());
    let (mut turns, mut failure) = (Vec::new(), None);
    for log in answers(logs) {
        match log.turn().await {
            Ok(turn) => turns.push(turn),
            Err(error) => failure = Some(error),
        }
    }
    if turns.len() < servers.majority() {
        return Err(failure
            .unwrap_or_else(|| DecisionLogError::Database("no majority of its servers answers".into())));
    }
    hold::on(servers.count(), turns).await
}

pub(super) async fn standings(
    servers: &Servers,
    ids: Arc<[TransactionId]>,
) -> Result<Vec<Standing>, DecisionLogError> {
    let asked = Arc::clone(&ids);
    let ask = move |log: Arc<PostgresLog>, _| {
        let ids = Arc::clone(&asked);
        async move { log.standings(&ids).await }
    };
    Ok(hold::merged(servers.count(), &ids, &answers(servers.ask_patiently(ask).await?)))
}
