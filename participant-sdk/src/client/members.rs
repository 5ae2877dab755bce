//! Follows the coordinators of a cluster: connects to those that others name, and drops those that are no
//! longer named.
//!
//! Given addresses are always kept. If two lead to one coordinator, one of them waits (`claims.rs`). A
//! learned address is dropped if it leads to a coordinator that is already connected. Its calls in flight are
//! still answered.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_core::id::Incarnation;
use pactum_timers::sdk::{DIAL_AFTER, LET_GO_AFTER};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::info;

use super::ClientState;
use super::pipeline::{Pipeline, StreamState};
use crate::transport::members::{Dialer, MEMBERS_MAX, Member};

/// How often to look if no pipeline changes, since learned coordinators can expire.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// What is remembered between looks.
#[derive(Debug)]
pub(super) struct Follower {
    dialer: Dialer,
    /// Coordinators that were named but are not connected, and since when.
    unreached: BTreeMap<Incarnation, Instant>,
    /// When each learned address was named last.
    named: BTreeMap<String, Instant>,
}

impl Follower {
    pub(super) fn new(dialer: Dialer) -> Self {
        Self { dialer, unreached: BTreeMap::new(), named: BTreeMap::new() }
    }

    /// Runs until the last handle is dropped.
    pub(super) async fn run(mut self, shared: Weak<ClientState>, mut changes: watch::Receiver<u64>) {
        loop {
            let look_again = match shared.upgrade() {
                Some(shared) => self.look(&shared),
                None => return,
            };
            if matches!(timeout(look_again, changes.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Looks once. Returns how long to wait at most before the next look.
    fn look(&mut self, shared: &ClientState) -> Duration {
        let now = Instant::now();
        let mut pipelines = shared.write_pipelines();
        let (mut reached, mut told) = (Vec::new(), BTreeMap::new());
        // Given addresses first, so that they win over learned ones.
        pipelines.sort_by_key(|pipeline| pipeline.is_learned());
        pipelines.retain(|pipeline| {
            let StreamState::Up(welcome) = pipeline.state() else { return true };
            told.extend(welcome.members.into_iter().map(|member| (member.incarnation, member)));
            match welcome.incarnation {
                Some(incarnation) if reached.contains(&incarnation) => !pipeline.is_learned(),
                Some(incarnation) => {
                    reached.push(incarnation);
                    true
                }
                None => true,
            }
        });
        for member in told.values() {
            self.named.insert(self.dialer.address(member), now);
        }
        self.named.retain(|_, named| now.duration_since(*named) < LET_GO_AFTER.get());
        pipelines.retain(|pipeline| {
            let keep =
                !pipeline.is_learned() || pipeline.is_up() || self.named.contains_key(pipeline.address());
            if !keep {
                info!(
                    address = pipeline.address(),
                    "disconnecting from a coordinator that the others no longer list"
                );
            }
            keep
        });
        self.unreached.retain(|incarnation, _| told.contains_key(incarnation));
        let mut look_again = LOOK_AGAIN;
        for (incarnation, member) in told {
            let address = self.dialer.address(&member);
            let known = pipelines.iter().any(|pipeline| pipeline.address() == address);
            if known || reached.contains(&incarnation) {
                self.unreached.remove(&incarnation);
                continue;
            }
            let since = *self.unreached.entry(incarnation).or_insert(now);
            let waited = now.duration_since(since);
            if waited < DIAL_AFTER.get() {
                look_again = look_again.min(DIAL_AFTER.get().saturating_sub(waited));
            } else if pipelines.len() < MEMBERS_MAX {
                pipelines.extend(self.dial(shared, &member, address));
            }
        }
        look_again
    }

    fn dial(&self, shared: &ClientState, member: &Member, address: String) -> Option<Arc<Pipeline>> {
        let target = self.dialer.learned(&address)?;
        info!(address, incarnation = %member.incarnation, "connecting to a coordinator that another one listed");
        let changes = shared.changes.clone();
        Some(Arc::new(Pipeline::start(address, target, self.dialer.connect_timeout, changes, None)))
    }
}
