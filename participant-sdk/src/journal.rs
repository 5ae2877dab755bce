//! Three closures as a resource: *reserve*, *confirm* and *cancel*. For a payment provider, or any other system that can
//! hold something but cannot prepare. Needs the feature `journal`.
//!
//! # What the remote system must promise
//! 1. Confirm and cancel can be repeated, also by two processes at once. A repeated confirm is [`Confirmation::Done`].
//! 2. Cancel works with the [key](Call::key) alone, and succeeds if nothing is reserved.
//! 3. It refuses to reserve under a key that was cancelled. Or no reserve arrives later than
//!    [`late_for`](Builder::late_for) after the transaction's deadline.
//!
//! # What Pactum promises
//! Reserve is called at most once for a key. Then confirm or cancel is called until it succeeds, also after a crash, and
//! never both. A journal in the service's PostgreSQL keeps track of this. `docs/guides/payments.md` has the details.
//!
//! ```no_run
//! # mod provider {
//! #     pub async fn hold(_: uuid::Uuid, _: u64) -> std::io::Result<Option<String>> { Ok(None) }
//! #     pub async fn capture(_: &str) -> std::io::Result<bool> { Ok(true) }
//! #     pub async fn release(_: uuid::Uuid) -> std::io::Result<()> { Ok(()) }
//! # }
//! # async fn example(pactum: pactum::Pactum, pool: sqlx::PgPool) -> Result<(), pactum::BoxError> {
//! use pactum::journal::{self, Confirmation, Journaled, Reservation};
//!
//! journal::install(&pool).await?; // once for each database
//! let payments = Journaled::builder("payments", pool)
//!     .reserve(|call, cents: u64| async move {
//!         Ok(match provider::hold(call.key(), cents).await? {
//!             Some(hold) => Reservation::Reserved(hold),
//!             None => Reservation::Refused("the card was declined".into()),
//!         })
//!     })
//!     .confirm(|_call, _cents, hold: String| async move {
//!         Ok(if provider::capture(&hold).await? { Confirmation::Done } else { Confirmation::Gone })
//!     })
//!     .cancel(|call, _cents, _hold| async move { Ok(provider::release(call.key()).await?) })
//!     .build()?;
//! pactum.attach(payments.clone()).await?;
//! pactum.atomic(async |tx| Ok::<_, pactum::BoxError>(payments.reserve(&tx, 4900).await?)).await?;
//! # Ok(())
//! # }
//! ```

mod builder;
mod calls;
mod entries;
mod hooks;
pub(crate) mod rules;
mod sweeper;
pub(crate) mod table;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use pactum_core::vote::{AbortKind, AbortReason};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgPool;

pub use self::builder::Builder;
pub use self::calls::{Call, Confirmation, Reservation};
use self::entries::Journal;
use self::table::TABLES;
use crate::context::Context;
use crate::participant::hook_error::HookError;
use crate::participant::resource::BranchContext;
use crate::sql::errors::BranchError;

/// Creates the table of the journal in the schema `pactum_participant`, if it is missing. All journals of a database share
/// it. Can be repeated.
///
/// # Errors
/// The database cannot be reached, or the role may not create it. In that case run [`install_sql`] as the database's owner.
pub async fn install(pool: &PgPool) -> Result<(), HookError> {
    TABLES.install(pool).await
}

/// The SQL that [`install`] runs.
pub fn install_sql() -> &'static str {
    TABLES.sql()
}

/// A remote system as a resource. See the [module](self). Cheap to clone; all clones are the same resource.
///
/// Requests and receipts are stored as JSON, with at most 64 KiB each. The next version of your service must be able to
/// read them. A one-shot transaction reserves with the operation `reserve`, whose payload is the request.
pub struct Journaled<Request, Receipt> {
    journal: Arc<Journal>,
    reserve: calls::Reserve<Request>,
    types: PhantomData<fn(Request) -> Receipt>,
}

impl<Request, Receipt> Journaled<Request, Receipt>
where
    Request: Serialize + DeserializeOwned + 'static,
    Receipt: Serialize + DeserializeOwned + 'static,
{
    /// Begins a resource whose journal is in the pool's database. Use the same name and database in every process of the
    /// service. The resource opens connections of its own with the pool's options, and holds none during a closure.
    pub fn builder(name: &str, pool: PgPool) -> Builder<Request, Receipt> {
        Builder::new(name, pool)
    }

    /// Reserves as a part of the transaction, and returns the receipt. The reservation is confirmed if the transaction
    /// commits, and cancelled otherwise. Each call is a branch with a new key. So store the id of your caller's request
    /// first, and reserve only if it is new. Lock rows that other requests need afterwards, so that they are free during the call.
    ///
    /// # Errors
    /// See [`ReserveError`]. The transaction cannot commit then, even if you ignore the error. The same holds if you drop the
    /// future.
    pub async fn reserve(&self, context: &Context, request: Request) -> Result<Receipt, ReserveError> {
        let handing = Handing::new(context);
        let stored = calls::encode("request", &request);
        let (reserve, lending) = calls::with_original(&self.reserve, request);
        let receipt =
            futures::future::join(self.journal.reserve(context, stored, reserve), lending).await.0?;
        let receipt = calls::decode("receipt", &receipt).map_err(ReserveError::Failed)?;
        handing.done();
        Ok(receipt)
    }

    /// How many reservations are decided, and not confirmed or cancelled yet. A short job can ask this before it ends.
    ///
    /// # Errors
    /// The resource is not attached, or the journal cannot be read.
    pub async fn owed(&self) -> Result<usize, HookError> {
        let cluster =
            self.journal.memory().enlister.as_ref().and_then(crate::participant::enlister::Enlister::cluster);
        let cluster = cluster.ok_or_else(|| HookError::new("the resource is not attached"))?;
        Ok(Box::pin(self.journal.store.owed(&cluster)).await?.len())
    }

    /// Reserves in a branch that no coordinator knows.
    pub(crate) async fn reserve_in(
        &self,
        branch: &BranchContext,
        request: Request,
    ) -> Result<(), ReserveError> {
        self.journal.reserve_in(branch, calls::encode("request", &request)).await.map(drop)
    }
}

/// Keeps a transaction from committing while a caller waits for its receipt, and for good if it gets none.
struct Handing<'a> {
    context: &'a Context,
    is_done: bool,
}

impl<'a> Handing<'a> {
    fn new(context: &'a Context) -> Self {
        context.begin_joined();
        Self { context, is_done: false }
    }

    fn done(mut self) {
        self.is_done = true;
    }
}

impl Drop for Handing<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.context.set_rollback_only("a reservation has failed, or its future was dropped");
        }
        self.context.end_joined();
    }
}

impl<Request, Receipt> Clone for Journaled<Request, Receipt> {
    fn clone(&self) -> Self {
        Self { journal: Arc::clone(&self.journal), reserve: Arc::clone(&self.reserve), types: PhantomData }
    }
}

impl<Request, Receipt> fmt::Debug for Journaled<Request, Receipt> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journaled").field("name", self.journal.store.name()).finish_non_exhaustive()
    }
}

/// Why there is no receipt. Whatever the remote system may have reserved is cancelled.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReserveError {
    /// The closure has answered [`Reservation::Refused`], with this reason.
    #[error("the reservation was refused: {0}")]
    Refused(String),
    /// The closure has failed, panicked or taken too long, or the journal could not be written.
    #[error("the reservation has failed: {0}")]
    Failed(String),
    /// The branch could not be added to the transaction. The closure was not called.
    #[error(transparent)]
    Branch(#[from] BranchError),
}

impl ReserveError {
    /// The reason of the branch's no vote.
    fn reason(&self) -> AbortReason {
        if let Self::Branch(error) = self {
            return error.reason(AbortKind::LocalFailure);
        }
        let kind =
            if matches!(self, Self::Refused(_)) { AbortKind::VotedNo } else { AbortKind::LocalFailure };
        AbortReason::new(kind, &self.to_string())
    }
}
