//! Tries the hosts of one database until one is accepted.
//!
//! The attempts start a moment apart and run in parallel, so a host that hangs delays the others only by that moment.
//! While it hangs, the others are tried again: one of them may be promoted meanwhile. All searches of one database
//! take turns at that. A primary that is only slow would otherwise cause so many logins that none ends in time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pactum_timers::guards::HOST_HEAD_START;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::sleep;

/// The pause before each repeated attempt.
const AGAIN: Duration = Duration::from_millis(250);

/// What the searches for one database share.
#[derive(Debug, Default)]
pub struct Searches {
    /// The index of the host that was accepted last.
    latest: AtomicUsize,
    repeating: Mutex<()>,
}

impl Searches {
    /// Waits until a host may be tried again. One that another search has accepted meanwhile needs no turn.
    async fn turn(&self, host: usize, start: usize) -> Option<MutexGuard<'_, ()>> {
        let turn = async {
            let turn = self.repeating.lock().await;
            sleep(AGAIN).await;
            turn
        };
        let accepted = async {
            sleep(AGAIN).await;
            while host == start || self.latest.load(Ordering::Relaxed) != host {
                sleep(AGAIN).await;
            }
        };
        tokio::select! {
            turn = turn => Some(turn),
            () = accepted => None,
        }
    }
}

/// Calls `attempt` with the index of one host after the other, beginning with the one that was accepted last.
/// There is at least one host, and each attempt has a time limit of its own.
///
/// # Errors
/// Each host has failed once. `farther` chooses between an earlier and a later error.
pub async fn first<T, E, F>(
    count: usize,
    searches: &Searches,
    attempt: impl Fn(usize) -> F,
    farther: fn(E, E) -> E,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let (start, attempt) = (searches.latest.load(Ordering::Relaxed), &attempt);
    let run = |host: usize, is_again: bool| async move {
        let _turn = if is_again { searches.turn(host, start).await } else { None };
        (host, is_again, attempt(host).await)
    };
    let mut running = FuturesUnordered::from_iter([run(start, false)]);
    let (mut begun, mut failed, mut failure) = (1, 0, None);
    loop {
        match tokio::time::timeout(HOST_HEAD_START.get(), running.next()).await {
            Ok(Some((host, _, Ok(accepted)))) => {
                searches.latest.store(host, Ordering::Relaxed);
                return Ok(accepted);
            }
            Ok(Some((host, is_again, Err(error)))) => {
                let error = match failure.take() {
                    Some(earlier) => farther(earlier, error),
                    None => error,
                };
                failed += usize::from(!is_again);
                if failed >= count {
                    return Err(error);
                }
                failure = Some(error);
                running.push(run(host, true));
            }
            Ok(None) | Err(_) => {}
        }
        if begun < count {
            running.push(run((start + begun) % count, false));
            begun += 1;
        }
    }
}
