//! Who may do what on the address for applications and participants.
//!
//! ```text
//!  connection's certificate, or token in the call's header ─▶ identity ─▶ table of calls ─▶ Caller beside the request
//! ```
//!
//! Without a file of identities nothing is checked here, and requests have no [`Caller`]. A header that a proxy could
//! add never tells who calls.

pub(crate) mod caller;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{AUTHORIZATION, HeaderMap};
use pactum_access::calls::{self, Needed};
use pactum_access::identities::{Admitted, Identities};
use pactum_proto::error::ErrorCode;

use self::caller::{Caller, unknown};
pub(crate) use self::usage::Place;
use self::usage::{Usage, UsageKind};
use crate::config::Config;
use crate::error::ServiceError;
use crate::rate_limit::RateLimit;
use crate::serve::connection::{Connections, Peer};

/// How much of a path is logged. Ours are shorter.
const PATH_CHARS_MAX: usize = 80;

/// Access control for one address.
#[derive(Debug)]
pub(crate) struct Gate {
    identities: Arc<Identities>,
    usage: Arc<Usage>,
    warnings: RateLimit,
}

impl Gate {
    pub(crate) fn new(identities: Arc<Identities>, config: &Config) -> Self {
        Self { identities, usage: Arc::new(Usage::new(config)), warnings: RateLimit::default() }
    }

    /// Finds out who sent a request, and whether they may. Returns `None` for calls that need no identity.
    fn admit(&self, request: &Request) -> Result<Option<Caller>, ServiceError> {
        let needed = calls::needed(request.uri().path());
        let peer = request.extensions().get::<Peer>();
        let admitted = match self.recognise(request.headers(), peer) {
            Err(_nobody) if needed == Some(Needed::Nothing) => return Ok(None),
            recognised => recognised?,
        };
        let identity = &admitted.known().identity;
        let name = &identity.name;
        let is_stream = match needed {
            Some(needed) if !needed.is_met_by(identity) => return Err(denied(name, needed)),
            // The router answers requests for paths that do not exist.
            Some(_) | None => {
                request.uri().path().ends_with("/Pipeline") || request.uri().path().ends_with("/Attach")
            }
        };
        if let Some(peer) = peer
            && peer.counted.get().is_none()
        {
            let place =
                self.usage.take(name, UsageKind::Connection).inspect_err(|_full| peer.closed.cancel())?;
            // Another call may have counted it just now. Then this place is given back.
            drop(peer.counted.set(place));
        }
        let place = is_stream.then(|| self.usage.take(name, UsageKind::Stream)).transpose()?.map(Arc::new);
        Ok(Some(Caller::new(admitted, place)))
    }

    fn recognise(&self, headers: &HeaderMap, peer: Option<&Peer>) -> Result<Admitted, ServiceError> {
        let token = headers.get(AUTHORIZATION).map(|given| {
            let token = given.to_str().ok().and_then(|given| given.split_once(' '));
            token
                .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
                .map_or("", |(_, token)| token.trim())
        });
        self.identities.admit(token, peer.and_then(|peer| peer.certificate.as_ref())).map_err(unknown)
    }
}

/// The layer in front of the services.
pub(crate) async fn guard(State(gate): State<Arc<Gate>>, mut request: Request, next: Next) -> Response {
    match gate.admit(&request) {
        Ok(caller) => {
            if let Some(caller) = caller {
                request.extensions_mut().insert(caller);
            }
            next.run(request).await
        }
        Err(error) => {
            if let Some(left_out) = gate.warnings.next() {
                let peer =
                    request.extensions().get::<Peer>().map(|peer| tracing::field::display(peer.address));
                let path: String = request.uri().path().chars().take(PATH_CHARS_MAX).collect();
                tracing::warn!(peer, path, %error, left_out, "a call was refused");
            }
            if crate::service::http::is_call(request.uri().path()) {
                return crate::service::http::refused(&error.into());
            }
            tonic::Status::from(error).into_http::<Body>()
        }
    }
}

/// Closes each connection on which nobody was recognised within this time, so that strangers cannot take all places.
pub(crate) fn expect_callers(connections: Connections, within: Duration) -> Connections {
    let watched = connections.inspect_ok(move |connection| {
        let Peer { counted, closed, .. } = connection.peer();
        // If nothing else holds the count, the connection has ended.
        let (counted, closed) = (Arc::downgrade(counted), closed.clone());
        tokio::spawn(async move {
            tokio::time::sleep(within).await;
            if counted.upgrade().is_some_and(|counted| counted.get().is_none()) {
                closed.cancel();
            }
        });
    });
    watched.boxed()
}

fn denied(name: &str, needed: Needed) -> ServiceError {
    let missing = match needed {
        Needed::Application => "it is not an application",
        Needed::Participant => "it has no resources",
        Needed::Role(_) => "it has no such role",
        Needed::Nothing | Needed::Identity => "it may not",
    };
    let message = format!("the identity {name} may not make this call: {missing}");
    ServiceError::Denied { code: ErrorCode::PermissionDenied, message }
}
