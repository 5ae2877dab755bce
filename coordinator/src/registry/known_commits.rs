//! Checks the log against commits that participants know of.
//!
//! If a log is replaced by an older copy of its files while all coordinators are stopped, it cannot notice this itself.
//! So a participant that attaches names the last commits that it received. If one is missing, the log is put in doubt
//! before any inquiry of this participant is answered with abort.
//!
//! A participant that names a transaction that never existed causes a false alarm. Open transactions then abort, and
//! running coordinators continue within seconds. What ended ones left undecided waits for an operator;
//! `pactum log status` names the participant. Each incarnation can cause only one alarm.

use std::time::Duration;

use pactum_core::id::TransactionId;

use crate::decision_log::DecisionLog;

/// The first and the longest pause before a log that does not answer is asked again.
const AGAIN: Duration = Duration::from_millis(250);
const AGAIN_MAX: Duration = Duration::from_secs(8);

/// Reports a participant's commits to the log, and retries until it answers.
pub(crate) async fn hear(log: &dyn DecisionLog, told: &[TransactionId], by: &str) {
    let mut pause = AGAIN;
    while !told.is_empty()
        && let Err(error) = log.hear_committed(told, by).await
    {
        if pause == AGAIN_MAX / 2 {
            tracing::warn!(
                %error, by,
                "the log does not say whether it has the decisions that this participant received; its inquiries wait \
                 for that"
            );
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(AGAIN_MAX);
    }
}
