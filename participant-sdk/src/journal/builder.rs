//! Collects the closures and settings of a [`Journaled`].

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::ResourceName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgPool;

use super::Journaled;
use super::calls::{Call, Closure, Closures, Confirmation, Reservation, Reserve, decode, encode};
use super::entries::{Journal, Times};
use super::table::JournalTable;
use crate::error::BoxError;
use crate::participant::lifecycle::StartError;

/// Longer times count as this.
const TIME_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// Settings of a [`Journaled`], made by [`Journaled::builder`]. An error, a panic or a timeout of a closure means that its
/// result is unknown.
#[must_use = "there is no resource until build is called"]
pub struct Builder<Request, Receipt> {
    name: String,
    pool: PgPool,
    reserve: Option<Reserve<Request>>,
    confirm: Option<Closure<Confirmation>>,
    cancel: Option<Closure<()>>,
    times: Times,
    types: PhantomData<fn(Request) -> Receipt>,
}

impl<Request, Receipt> Builder<Request, Receipt>
where
    Request: Serialize + DeserializeOwned + 'static,
    Receipt: Serialize + DeserializeOwned + 'static,
{
    pub(super) fn new(name: &str, pool: PgPool) -> Self {
        let times = Times {
            late_for: Duration::from_mins(10),
            timeout: Duration::from_secs(10),
            retention: Duration::from_hours(7 * 24),
        };
        Self {
            name: name.to_owned(),
            pool,
            reserve: None,
            confirm: None,
            cancel: None,
            times,
            types: PhantomData,
        }
    }

    /// Asks the remote system to hold something. It is called at most once for a key, and dropped at the transaction's
    /// deadline. Unless it answers [`Reservation::Reserved`], the transaction aborts and cancel is called.
    ///
    /// It gets the request as it was given. So a field with `#[serde(skip)]` can carry a secret that is never stored.
    pub fn reserve<F>(self, reserve: impl Fn(Call, Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Reservation<Receipt>, BoxError>> + Send + 'static,
    {
        let reserve: Reserve<_> = Arc::new(move |call, request| {
            let answer = reserve(call, request);
            Box::pin(async move {
                let receipt = match answer.await? {
                    Reservation::Reserved(receipt) => encode("receipt", &receipt)?,
                    Reservation::Refused(why) => return Ok(Reservation::Refused(why)),
                };
                // Confirm could never be called otherwise.
                decode::<Receipt>("receipt", &receipt)?;
                Ok(Reservation::Reserved(receipt))
            })
        });
        Self { reserve: Some(reserve), ..self }
    }

    /// Makes the reservation final. It is called after the decision to commit, until it answers.
    pub fn confirm<F>(self, confirm: impl Fn(Call, Request, Receipt) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Confirmation, BoxError>> + Send + 'static,
    {
        let confirm: Closure<_> = Box::new(move |call, request, receipt| {
            let receipt = decode("receipt", receipt.unwrap_or_default())?;
            Ok(Box::pin(confirm(call, decode("request", request)?, receipt)))
        });
        Self { confirm: Some(confirm), ..self }
    }

    /// Releases whatever is reserved under the key. It is called until it succeeds. There is no receipt if reserve has
    /// returned none.
    pub fn cancel<F>(
        self,
        cancel: impl Fn(Call, Request, Option<Receipt>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let cancel: Closure<_> = Box::new(move |call, request, receipt| {
            let receipt = receipt.map(|receipt| decode("receipt", receipt)).transpose()?;
            Ok(Box::pin(cancel(call, decode("request", request)?, receipt)))
        });
        Self { cancel: Some(cancel), ..self }
    }

    /// How long after the transaction's deadline a reserve without an answer may still take effect. Cancel is repeated until
    /// then, and once more. Default: 10 minutes. Zero is enough if the remote system refuses cancelled keys.
    pub fn late_for(mut self, time: Duration) -> Self {
        self.times.late_for = time.min(TIME_MAX);
        self
    }

    /// How long one call of confirm or cancel may take. Default: 10 s.
    pub fn timeout(mut self, time: Duration) -> Self {
        self.times.timeout = time.min(TIME_MAX);
        self
    }

    /// How long the journal remembers a confirmed or cancelled reservation. Default: 7 days. Choose more than the decision
    /// log's retention: a commit that finds no entry is reported as a heuristic outcome.
    pub fn retention(mut self, time: Duration) -> Self {
        self.times.retention = time.min(TIME_MAX);
        self
    }

    /// Makes the resource. Give it to [`Pactum::attach`](crate::client::Pactum::attach) or to a participant.
    ///
    /// # Errors
    /// The name is invalid, a closure is missing, or the timeout is zero.
    pub fn build(self) -> Result<Journaled<Request, Receipt>, StartError> {
        let resource = ResourceName::new(&self.name)?;
        let refused =
            |problem: &str| StartError::Check { resource: resource.clone(), problem: problem.into() };
        let (Some(reserve), Some(confirm), Some(cancel)) = (self.reserve, self.confirm, self.cancel) else {
            return Err(refused("it needs all three closures: reserve, confirm and cancel"));
        };
        if self.times.timeout.is_zero() {
            return Err(refused("its timeout is zero"));
        }
        let check = |request: &str| decode::<Request>("request", request).map(drop);
        let typed = Arc::clone(&reserve);
        let from_json: Closure<_> =
            Box::new(move |call, request, _| Ok(typed(call, decode("request", request)?)));
        let journal = Journal::new(
            JournalTable::new(resource, self.pool),
            Closures { check, reserve: from_json, confirm, cancel },
            self.times,
        );
        Ok(Journaled { journal: Arc::new(journal), reserve, types: PhantomData })
    }
}

impl<Request, Receipt> fmt::Debug for Builder<Request, Receipt> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("name", &self.name).finish_non_exhaustive()
    }
}
