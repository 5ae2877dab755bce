//! Follows a transaction or a list: looks at it repeatedly, and sends the changes.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use pactum_access::identities::Admitted;
use pactum_core::coordinator::Event;
use pactum_core::id::Gid;
use pactum_proto::v1;
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::find::Listing;
use super::show;
use crate::access::caller;
use crate::admin::Admin;
use crate::error::ServiceError;
use crate::wire;

/// Interval of the looks at a watched transaction. A look costs its shard some microseconds.
const WATCH_LOOK: Duration = Duration::from_millis(50);

/// Interval of the looks at a watched list. Each costs the log a query.
const LIST_LOOK: Duration = Duration::from_millis(250);

/// Limit of states that wait for a slow reader.
const WATCH_QUEUE: usize = 16;

impl Admin {
    /// Sends a transaction now and at each change, until it has ended.
    pub(in crate::admin) async fn watch_one(
        &self,
        gid: &str,
    ) -> Result<BoxStream<'static, Result<v1::WatchTransactionResponse, Status>>, ServiceError> {
        let found = self.find(gid).await?;
        let first = self.shown_one(&found).await;
        let (sender, states) = tokio::sync::mpsc::channel(WATCH_QUEUE);
        self.tasks.spawn(self.clone().watch(found.id().gid, first, sender));
        Ok(ReceiverStream::new(states).boxed())
    }

    /// Follows a transaction until it has ended or the reader has left.
    async fn watch(
        self,
        gid: Gid,
        first: v1::Transaction,
        states: tokio::sync::mpsc::Sender<Result<v1::WatchTransactionResponse, Status>>,
    ) {
        let mut last = first;
        let mut looks = tokio::time::interval(WATCH_LOOK);
        loop {
            let ended = show::has_ended(&last);
            let response = v1::WatchTransactionResponse { transaction: Some(last.clone()) };
            if states.send(Ok(response)).await.is_err() || ended {
                return;
            }
            last = loop {
                looks.tick().await;
                if states.is_closed() {
                    return;
                }
                match self.look(gid, &last).await {
                    Ok(now) if show::differs(&last, &now) => break now,
                    Ok(_) => {}
                    Err(error) => {
                        // This fails only if the reader has left. The next send notices that.
                        drop(states.send(Err(error.into())).await);
                        return;
                    }
                }
            };
        }
    }

    /// The current state of a transaction whose previous state was `last`.
    async fn look(&self, gid: Gid, last: &v1::Transaction) -> Result<v1::Transaction, ServiceError> {
        if let Some(found) = self.find_exactly(gid).await? {
            return Ok(self.shown_one(&found).await);
        }
        // It ended without a record. Its owner may still remember the outcome.
        let id = last.id.clone().ok_or(ServiceError::Internal)?.try_into()?;
        let request = self.shards.draw_request();
        let event = Event::OutcomeRequested { id, branches: None, request };
        let outcome = wire::known(self.shards.ask(request, gid, false, event).await?)?;
        Ok(show::ended(last.clone(), outcome))
    }

    /// Sends the first page of a list now and whenever it changes.
    pub(in crate::admin) async fn watch_list(
        &self,
        request: v1::WatchTransactionsRequest,
    ) -> Result<BoxStream<'static, Result<v1::WatchTransactionsResponse, Status>>, ServiceError> {
        let list = request.list.unwrap_or_default();
        if !list.page_token.is_empty() {
            return Err(ServiceError::malformed(
                "list.page_token",
                "only the first page can be watched: leave it empty",
            ));
        }
        let listing = Listing::parse(&list)?;
        let first = self.first_page(&listing).await?;
        let (sender, states) = tokio::sync::mpsc::channel(WATCH_QUEUE);
        self.tasks.spawn(self.clone().follow(listing, first, sender));
        Ok(ReceiverStream::new(states).boxed())
    }

    async fn first_page(&self, listing: &Listing) -> Result<v1::WatchTransactionsResponse, ServiceError> {
        let (found, next) = self.list(listing).await?;
        Ok(v1::WatchTransactionsResponse { transactions: self.shown(&found).await, more: next.is_some() })
    }

    /// Follows a list until the reader has left.
    async fn follow(
        self,
        listing: Listing,
        first: v1::WatchTransactionsResponse,
        states: tokio::sync::mpsc::Sender<Result<v1::WatchTransactionsResponse, Status>>,
    ) {
        let mut last = first;
        let mut looks = tokio::time::interval(LIST_LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if states.send(Ok(last.clone())).await.is_err() {
                return;
            }
            last = loop {
                tokio::select! {
                    _ = looks.tick() => {}
                    () = states.closed() => return,
                }
                match self.first_page(&listing).await {
                    Ok(now) if lists_differ(&last, &now) => break now,
                    Ok(_) => {}
                    Err(error) => {
                        // This fails only if the reader has left. Then following ends as well.
                        drop(states.send(Err(error.into())).await);
                        return;
                    }
                }
            };
        }
    }
}

/// Ends a stream with an error as soon as the sender of the request is no longer let in. States that wait are dropped.
pub(in crate::admin) fn while_admitted<T: Send + 'static, R>(
    states: BoxStream<'static, Result<T, Status>>,
    request: &Request<R>,
) -> BoxStream<'static, Result<T, Status>> {
    let Some(admitted) = request.extensions().get::<Admitted>().cloned() else { return states };
    let next = |open: Option<(BoxStream<'static, Result<T, Status>>, Admitted)>| async move {
        let (mut states, admitted) = open?;
        let state = tokio::select! {
            why = admitted.ended() => Err(why),
            state = states.next() => Ok(state?),
        };
        Some(match state.and_then(|state| admitted.lapsed().map_or(Ok(state), Err)) {
            Ok(state) => (state, Some((states, admitted))),
            Err(why) => (Err(caller::unknown(why).into()), None),
        })
    };
    stream::unfold(Some((states, admitted)), next).boxed()
}

/// Whether two looks at a list differ in more than elapsed time.
fn lists_differ(a: &v1::WatchTransactionsResponse, b: &v1::WatchTransactionsResponse) -> bool {
    let pairs = || a.transactions.iter().zip(&b.transactions);
    a.more != b.more
        || a.transactions.len() != b.transactions.len()
        || pairs().any(|(a, b)| show::differs(a, b))
}
