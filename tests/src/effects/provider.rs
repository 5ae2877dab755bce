//! A payment service on a bad day. It does not refuse cancelled keys, so only a repeated cancel ends a late hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::dice::Dice;

/// What has happened under one key.
#[derive(Clone, Debug, Default)]
pub(super) struct Payment {
    pub(super) order: String,
    pub(super) reserves: u32,
    pub(super) confirms: u32,
    pub(super) cancels: u32,
    pub(super) hold: Option<Hold>,
    /// The hold was made after a cancel.
    pub(super) was_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Held,
    Captured,
}

#[derive(Clone)]
struct Books(Arc<Mutex<(BTreeMap<String, Payment>, Dice)>>);

pub(super) struct Provider {
    pub(super) url: String,
    books: Books,
    _serving: AbortOnDropHandle<std::io::Result<()>>,
}

impl Provider {
    pub(super) async fn start(seed: u64) -> std::io::Result<Self> {
        let books = Books(Arc::new(Mutex::new((BTreeMap::new(), Dice::new(seed).fork(1)))));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let routes = Router::new().route("/{step}/{key}/{order}", post(call)).with_state(books.clone());
        Ok(Self {
            url,
            books,
            _serving: AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, routes).into_future())),
        })
    }

    pub(super) fn payments(&self) -> Vec<Payment> {
        self.books.lock().0.values().cloned().collect()
    }
}

impl Books {
    fn lock(&self) -> MutexGuard<'_, (BTreeMap<String, Payment>, Dice)> {
        self.0.lock()
    }
}

async fn call(
    State(books): State<Books>,
    Path((step, key, order)): Path<(String, String, String)>,
) -> StatusCode {
    let (payments, dice) = &mut *books.lock();
    let payment = payments.entry(key.clone()).or_insert_with(|| Payment { order, ..Payment::default() });
    let (count, hold) = match &*step {
        "reserve" => (&mut payment.reserves, Some(Hold::Held)),
        "confirm" => (&mut payment.confirms, payment.hold.map(|_| Hold::Captured)),
        _ => (&mut payment.cancels, payment.hold.filter(|hold| *hold == Hold::Captured)),
    };
    *count += 1;
    match (&*step, dice.below(100)) {
        ("reserve", 0..3) => return StatusCode::PAYMENT_REQUIRED,
        ("reserve", 3..6) => {
            let (books, delay) = (books.clone(), dice.time(0..1000));
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                books
                    .lock()
                    .0
                    .entry(key)
                    .and_modify(|it| (it.hold, it.was_late) = (Some(Hold::Held), it.cancels > 0));
            });
            return StatusCode::GATEWAY_TIMEOUT;
        }
        (_, 6) => return StatusCode::SERVICE_UNAVAILABLE,
        _ => payment.hold = hold,
    }
    if dice.chance(1) {
        StatusCode::BAD_GATEWAY
    } else if step == "confirm" && hold.is_none() {
        StatusCode::GONE
    } else {
        StatusCode::OK
    }
}
