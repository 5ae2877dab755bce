//! A remote system that does not remember cancelled keys.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use pactum::BoxError;
use pactum::journal::{Builder, Confirmation, Journaled, Reservation};
use pactum_test_kit::wait::eventually;
use sqlx::PgPool;
use uuid::Uuid;

/// The request that it declines.
pub(super) const REFUSED: u64 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Held(u64),
    Confirmed(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The call has no effect until the trouble is over.
    Waits,
    AnswerLost,
    Panic,
}

#[derive(Default)]
pub(super) struct Remote {
    holds: Mutex<BTreeMap<Uuid, Hold>>,
    troubles: Mutex<BTreeMap<&'static str, Option<Trouble>>>,
    reserved: AtomicU32,
    /// Of all three kinds.
    pub(super) calls: AtomicU32,
}

impl Remote {
    pub(super) fn builder(self: &Arc<Self>, pool: &PgPool) -> Builder<u64, String> {
        let [first, second, third] = [(); 3].map(|()| Arc::clone(self));
        Journaled::builder("payments", pool.clone())
            .reserve(move |call, request| {
                Arc::clone(&first).call("reserve", move |remote| {
                    if request == REFUSED {
                        return Reservation::Refused("declined".into());
                    }
                    remote.reserved.fetch_add(1, Ordering::Relaxed);
                    remote.holds.lock().unwrap().insert(call.key(), Hold::Held(request));
                    Reservation::Reserved(format!("it's \\ {request}; --"))
                })
            })
            .confirm(move |call, request, receipt: String| {
                assert_eq!(receipt, format!("it's \\ {request}; --"));
                Arc::clone(&second).call("confirm", move |remote| {
                    let mut holds = remote.holds.lock().unwrap();
                    let confirmed = holds.get_mut(&call.key()).map(|hold| *hold = Hold::Confirmed(request));
                    confirmed.map_or(Confirmation::Gone, |()| Confirmation::Done)
                })
            })
            .cancel(move |call, _, _| {
                Arc::clone(&third).call("cancel", move |remote| {
                    remote.holds.lock().unwrap().remove(&call.key());
                })
            })
    }

    async fn call<T>(self: Arc<Self>, step: &str, effect: impl FnOnce(&Self) -> T) -> Result<T, BoxError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let trouble = || self.troubles.lock().unwrap().get(step).copied().flatten();
        eventually("the end of the wait", || {
            std::future::ready((trouble() != Some(Trouble::Waits)).then_some(()))
        })
        .await;
        let answer = effect(&self);
        assert_ne!(trouble(), Some(Trouble::Panic), "as ordered");
        if trouble() == Some(Trouble::AnswerLost) { Err("the answer was lost".into()) } else { Ok(answer) }
    }

    pub(super) fn set(&self, step: &'static str, trouble: Option<Trouble>) {
        self.troubles.lock().unwrap().insert(step, trouble);
    }

    pub(super) fn expire(&self) {
        self.holds.lock().unwrap().clear();
    }

    pub(super) fn holds(&self) -> Vec<Hold> {
        self.holds.lock().unwrap().values().copied().collect()
    }

    /// How many holds were ever made.
    pub(super) fn reserved(&self) -> u32 {
        self.reserved.load(Ordering::Relaxed)
    }
}
