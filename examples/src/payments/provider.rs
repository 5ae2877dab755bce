//! A small payment service that keeps the three promises. It runs as a process of its own.
//!
//! | Request | Answer |
//! |---|---|
//! | `PUT /holds/KEY` with the cents | the hold; 402 if the card is declined, or the key was cancelled |
//! | `POST /holds/KEY/capture` | 200, also if it is repeated; 410 if there is no hold |
//! | `DELETE /holds/KEY` | 200, also if there is no hold. The key cannot be used afterwards |
//! | `GET /books` | what is held and captured |

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use pactum_process::{Parent, report};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

/// Larger amounts are declined.
const CARD_LIMIT: u64 = 10_000;

/// The receipt of a reservation.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hold {
    pub(crate) number: usize,
}

#[derive(Clone, Copy)]
enum Payment {
    Held(u64),
    Captured(u64),
    Released,
}

type Payments = Arc<Mutex<HashMap<String, Payment>>>;

/// Reports its URL to the parent, and serves until that has gone.
pub(crate) async fn serve() -> std::io::Result<()> {
    let (mut parent, listener) =
        (Parent::listen(Duration::from_secs(1)), TcpListener::bind("127.0.0.1:0").await?);
    report(&format!("http://{}", listener.local_addr()?));
    let routes = Router::new()
        .route("/holds/{key}", put(hold).delete(release))
        .route("/holds/{key}/capture", post(capture))
        .route("/books", get(books))
        .with_state(Payments::default());
    axum::serve(listener, routes).with_graceful_shutdown(async move { parent.gone().await }).await
}

async fn hold(
    State(payments): State<Payments>,
    Path(key): Path<String>,
    Json(cents): Json<u64>,
) -> Result<Json<Hold>, StatusCode> {
    let mut payments = payments.lock().await;
    if cents > CARD_LIMIT || payments.contains_key(&key) {
        return Err(StatusCode::PAYMENT_REQUIRED);
    }
    payments.insert(key, Payment::Held(cents));
    Ok(Json(Hold { number: payments.len() }))
}

async fn capture(State(payments): State<Payments>, Path(key): Path<String>) -> StatusCode {
    let mut payments = payments.lock().await;
    let Some(&(Payment::Held(cents) | Payment::Captured(cents))) = payments.get(&key) else {
        return StatusCode::GONE;
    };
    payments.insert(key, Payment::Captured(cents));
    StatusCode::OK
}

async fn release(State(payments): State<Payments>, Path(key): Path<String>) -> StatusCode {
    let mut payments = payments.lock().await;
    if let Some(Payment::Captured(_)) = payments.get(&key) {
        return StatusCode::CONFLICT;
    }
    payments.insert(key, Payment::Released);
    StatusCode::OK
}

async fn books(State(payments): State<Payments>) -> String {
    let (mut held, mut captured) = (0, 0);
    for payment in payments.lock().await.values() {
        match payment {
            Payment::Held(cents) => held += cents,
            Payment::Captured(cents) => captured += cents,
            Payment::Released => {}
        }
    }
    format!("cents held: {held}\ncents captured: {captured}")
}
