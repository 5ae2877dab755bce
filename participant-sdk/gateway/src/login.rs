//! The start of a connection: the client logs in at the database itself, through the gateway. This file has what
//! `postgres` and `mysql` share.

pub(crate) mod accounts;
mod greeting;
pub(crate) mod mysql;
mod password;
pub(crate) mod postgres;

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use pactum_proto::v1::FailureKind;
use pactum_timers::gateway::{LOGIN_WITHIN, START_WITHIN};
use rustls::ServerConfig;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::SemaphorePermit;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use self::password::send;
use crate::protocol::message::Field;
use crate::protocol::{Fault, Report};
use crate::refusals;
use crate::shared::{Peer, Served, Shared};
use crate::socket::Socket;

/// TLS for the clients of one listener. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<dyn Fn() -> ServerConfig + Send + Sync>,
    pub(crate) is_required: bool,
}

impl ClientTls {
    /// `config` is called for each connection, so the certificate can change. Clients without TLS are refused.
    pub fn new(config: impl Fn() -> ServerConfig + Send + Sync + 'static) -> Self {
        Self { config: Arc::new(config), is_required: true }
    }

    /// With a certificate that nobody has signed, like the one that MySQL makes for itself. A client may do without TLS.
    pub(crate) fn self_signed() -> Option<Self> {
        let made = rcgen::generate_simple_self_signed([String::from("pactum-gateway")]).ok()?;
        #[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().ok()?;
        let config = builder
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.into()], made.signing_key.into())
            .ok()?;
        Some(Self::new(move || config.clone()).optional())
    }

    /// Also lets clients in that do not ask for TLS.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    /// `read` is the beginning of the client's handshake. Returns the protocol that it has named there.
    async fn accept(
        &self,
        client: &mut Client,
        config: ServerConfig,
        mut read: &[u8],
    ) -> Result<Vec<u8>, LoginEnd> {
        let plain = std::mem::replace(&mut client.socket, Box::new(tokio::io::empty()));
        let shaking = TlsAcceptor::from(Arc::new(config)).accept_with(plain, |connection| {
            if !read.is_empty() {
                // Its buffer is empty, so this cannot fail.
                connection.read_tls(&mut read).ok();
            }
        });
        let socket = Box::pin(shaking).await.map_err(|error| {
            tracing::info!(%error, "a TLS handshake has failed");
            // A client sends an alert if it rejects our certificate. A check of the port just leaves.
            let alert = error.downcast().ok().filter(|it| matches!(it, rustls::Error::AlertReceived(_)));
            alert.map_or(LoginEnd::Over, |it| LoginEnd::Told(Report::error("08001", &format!("TLS: {it}"))))
        })?;
        let protocol = socket.get_ref().1.alpn_protocol().unwrap_or_default().to_vec();
        *client = Client { socket: Box::new(socket), has_tls: true };
        Ok(protocol)
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("is_required", &self.is_required).finish_non_exhaustive()
    }
}

struct Client {
    socket: Box<dyn Socket>,
    has_tls: bool,
}

/// Why a login has ended.
enum LoginEnd {
    /// The client must be told.
    Refused(Report),
    /// The client knows the error already.
    Told(Report),
    /// The client has left.
    Over,
}

impl From<Report> for LoginEnd {
    fn from(error: Report) -> Self {
        Self::Refused(error)
    }
}

impl From<Fault> for LoginEnd {
    fn from(fault: Fault) -> Self {
        Self::Refused(refusals::malformed(&fault))
    }
}

impl From<io::Error> for LoginEnd {
    fn from(_: io::Error) -> Self {
        Self::Over
    }
}

fn peer_of(socket: &dyn Socket) -> Peer {
    Peer { address: socket.tcp().and_then(|tcp| tcp.peer_addr().ok()).map(|it| it.ip()), ..Peer::default() }
}

/// The client's place among those that the gateway may have.
fn place(shared: &Shared) -> Result<SemaphorePermit<'_>, Report> {
    shared.places.try_acquire().map_err(|_full| {
        Report::error("53300", "the gateway has too many clients").hint("Raise its setting connections_max.")
    })
}

fn too_late(_: Elapsed) -> LoginEnd {
    Report::error("08P01", "the login took too long").into()
}

/// Gives up a login that takes too long, or whose database goes down.
async fn unless_down<T>(
    served: &Served,
    login: impl Future<Output = Result<T, LoginEnd>>,
) -> Result<T, LoginEnd> {
    tokio::select! {
        biased;
        outage = served.database.resource().outage() => Err(Report::error("08001", &outage).into()),
        logged_in = timeout(LOGIN_WITHIN.get(), login) => logged_in.map_err(too_late)?,
    }
}

/// Tells operators of a failed login to this database.
fn note_failure(shared: &Shared, wanted: Option<&Served>, peer: &Peer, failed: &LoginEnd) {
    if let (Some(served), LoginEnd::Refused(error) | LoginEnd::Told(error)) = (wanted, failed) {
        served.note_failure(FailureKind::Application, peer, error);
    }
    if let LoginEnd::Refused(error) = failed {
        shared.metrics.refused();
        log_refusal(error);
    }
}

/// Ends a failed login. `put` writes an error in the client's protocol.
async fn refuse(
    shared: &Shared,
    wanted: Option<&Served>,
    peer: &Peer,
    failed: LoginEnd,
    mut client: Box<dyn Socket>,
    put: impl FnOnce(&Report, &mut BytesMut),
) {
    note_failure(shared, wanted, peer, &failed);
    let mut message = BytesMut::new();
    if let LoginEnd::Refused(error) = failed {
        put(&error, &mut message);
    }
    let ending = async {
        send(&mut client, &message).await?;
        // libpq takes a cancel request for failed unless its TLS ends in order.
        client.shutdown().await
    };
    timeout(START_WITHIN.get(), ending).await.ok();
}

/// Health checks such as `pg_isready` give any database and login, and may lack TLS. So only the client is told of such a refusal.
fn log_refusal(refusal: &Report) {
    let error = refusal.field(Field::Message);
    if matches!(refusal.field(Field::Sqlstate).as_deref(), Some("3D000" | "28000")) {
        tracing::debug!(error, "a connection is refused");
    } else {
        tracing::info!(error, "a connection is refused");
    }
}
