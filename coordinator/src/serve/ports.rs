//! The two ports. Defaults of tonic that a hostile peer could exploit are replaced.
//!
//! The public port speaks gRPC, and JSON for the calls of applications (`service/http.rs`). The admin port also has the
//! pages of the console, and is behind the gate of [`pactum_access`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use pactum_access::gate::{Access, Gate};
use pactum_access::identities::Identities;
use pactum_access::own_token::OwnToken;
use pactum_proto::batches::participants_service_server::ParticipantsServiceServer;
use pactum_proto::batches::transactions_service_server::TransactionsServiceServer;
use pactum_proto::v1::admin_service_server::AdminServiceServer;
use pactum_proto::v1::problems_service_server::ProblemsServiceServer;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::transport::server::{Router, Server as Builder};
use tonic_health::pb::health_server::{Health, HealthServer};

use super::connection::{Connections, PortLimits, Socket, holder_in, peer_in};
use super::{ServeError, tls};
use crate::access;
use crate::admin::Admin;
use crate::config::Config;
use crate::service::UNARY_BYTES_MAX;
use crate::service::participants::Participants;
use crate::service::transactions::Transactions;
use crate::tasks::Tasks;

/// The names that the health service knows. The empty name means the whole server.
pub(super) const SERVICE_NAMES: [&str; 4] = [
    "",
    TransactionsServiceServer::<Transactions>::NAME,
    ParticipantsServiceServer::<Participants>::NAME,
    AdminServiceServer::<Admin>::NAME,
];

/// The services for applications and participants.
pub(super) type Calls = (TransactionsServiceServer<Transactions>, ParticipantsServiceServer<Participants>);

/// What both ports need.
pub(super) struct Server<'a, H> {
    pub(super) config: &'a Config,
    pub(super) tls: Option<&'a tls::Current>,
    /// Who is let in. Without them, everyone who can connect.
    pub(super) identities: Option<&'a Arc<Identities>>,
    pub(super) health: &'a HealthServer<H>,
    pub(super) tasks: &'a Tasks,
}

impl<H> Server<'_, H> {
    /// The connections to a port, after their TLS handshakes if it has TLS.
    fn connections(&self, socket: Socket) -> Connections {
        let connections = (socket.accept)(limits(self.config, self.tasks));
        match self.tls {
            Some(tls) => tls.handshakes(connections, self.config.connections_max),
            None => connections,
        }
    }
}

#[derive(Debug)]
pub(super) struct Ports {
    pub(super) public: SocketAddr,
    pub(super) admin: SocketAddr,
    /// Cancelled when no more calls are accepted.
    let_go: CancellationToken,
    servers: TaskTracker,
}

impl Ports {
    /// Nothing is served yet. A port that does not exist has the address `0.0.0.0:0`.
    pub(super) fn new(public: Option<&Socket>, admin: Option<&Socket>) -> Self {
        let address =
            |socket: Option<&Socket>| socket.map_or(([0, 0, 0, 0], 0).into(), |socket| socket.address);
        Self {
            public: address(public),
            admin: address(admin),
            let_go: CancellationToken::new(),
            servers: TaskTracker::new(),
        }
    }

    /// Serves applications and participants until [`let_go`](Self::let_go) is called and all peers have left.
    pub(super) fn serve_calls(
        &self,
        server: &Server<'_, impl Health>,
        socket: Socket,
        calls: Routes,
        http: axum::Router,
    ) -> Result<(), ServeError> {
        let routes = calls.add_service(server.health.clone());
        let grpc = with_reflection(routes)?.into_axum_router();
        let mut routes =
            Routes::from(crate::service::http::beside(grpc, http, server.config.handshake_timeout));
        if let Some(identities) = server.identities {
            let gate = Arc::new(access::Gate::new(Arc::clone(identities), server.config));
            routes = Routes::from(routes.into_axum_router().layer(from_fn_with_state(gate, access::guard)));
        }
        let hardened = hardened(server.config).add_routes(routes);
        let mut connections = server.connections(socket);
        if server.identities.is_some() {
            connections = access::expect_callers(connections, server.config.handshake_timeout);
        }
        self.open("the public port", server.tasks, connections, hardened);
        Ok(())
    }

    /// Serves operators. `gate` controls their access, and `others` are GET routes: health and metrics.
    pub(super) fn serve_operators(
        &self,
        server: &Server<'_, impl Health>,
        socket: Socket,
        gate: Gate,
        admin: Admin,
        others: axum::Router,
    ) -> Result<(), ServeError> {
        #[cfg(feature = "console")]
        let pages = Arc::new(admin.clone());
        let problems = ProblemsServiceServer::new(admin.clone()).max_decoding_message_size(UNARY_BYTES_MAX);
        let operators = AdminServiceServer::new(admin).max_decoding_message_size(UNARY_BYTES_MAX);
        let routes = Routes::new(operators).add_service(problems).add_service(server.health.clone());
        let routes = with_reflection(routes)?;
        #[cfg(feature = "console")]
        let routes = pactum_console::Console::new(pages.clone(), gate, self.let_go.clone())
            .with_problems(pages)
            .mount(routes, others);
        #[cfg(not(feature = "console"))]
        let routes = Arc::new(gate).mount(routes, others, no_pages());
        let hardened = hardened(server.config).add_routes(routes);
        let connections = server.connections(socket);
        self.open("the admin port", server.tasks, connections, hardened);
        Ok(())
    }

    fn open(&self, name: &'static str, tasks: &Tasks, connections: Connections, router: Router) {
        let let_go = self.let_go.clone();
        let expected = {
            let let_go = let_go.clone();
            move || let_go.is_cancelled()
        };
        let served = self.servers.track_future(async move {
            if let Err(error) = router.serve_with_incoming_shutdown(connections, let_go.cancelled()).await {
                tracing::error!(%error, port = name, "a port is not served any more");
            }
        });
        tasks.spawn_necessary(name, expected, served);
    }

    /// Accepts no more connections and calls.
    pub(super) fn let_go(&self) {
        self.let_go.cancel();
        self.servers.close();
    }

    /// Waits until every peer has left. A silent peer makes it wait for ever.
    pub(super) async fn ended(&self) {
        self.servers.wait().await;
    }
}

/// The token of the server's own user, if its admin port needs one. Keeps the token's file for as long as the tasks run.
pub(super) fn own_token(config: &Config, bound: SocketAddr, tasks: &Tasks) -> Option<Arc<OwnToken>> {
    if config.identities.is_some() || config.admin_tokens.is_some() || config.unsafe_admin {
        return None;
    }
    let token = Arc::new(OwnToken::draw(bound));
    let store = |token: &OwnToken| {
        if let Err(error) = token.store() {
            tracing::warn!(%error, "nobody can act as an operator, because the token cannot be stored; give this process a writable /tmp, or set identities");
        }
    };
    store(&token);
    let kept = Arc::downgrade(&token);
    tasks.spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_hours(1)).await;
            kept.upgrade().inspect(|token| store(token));
        }
    });
    Some(token)
}

/// Access control for the admin port.
pub(super) fn gate(
    config: &Config,
    bound: SocketAddr,
    identities: Option<Arc<Identities>>,
    own_token: Option<Arc<OwnToken>>,
) -> Gate {
    let access = Access {
        identities,
        own_token,
        read_only: config.admin_read_only,
        tls: config.tls.is_some(),
        bound,
        hosts: config.admin_hosts.clone(),
        advertised: config.advertise.clone(),
        peer: peer_in,
        certificate: |_| None,
    };
    Gate::new(&access).with_holders(holder_in)
}

/// Limit of a request's headers. Ours have a few hundred bytes.
const HEADER_LIST_BYTES_MAX: u32 = 16 * 1024;

/// HTTP/2 flow-control window of a stream and of a connection: one batch of the largest size and a few more. With
/// hyper's 64 KiB, large batches would wait for a round trip each.
const STREAM_WINDOW: u32 = 2 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// Limit of streams that a peer has reset and that still use memory. It is hyper's default, set explicitly because it
/// protects against floods of resets.
const PENDING_RESETS_MAX: usize = 20;

/// The limits of one port's connections.
fn limits(config: &Config, tasks: &Tasks) -> PortLimits {
    PortLimits {
        connections: Arc::new(Semaphore::new(config.connections_max.min(Semaphore::MAX_PERMITS))),
        handshake_timeout: config.handshake_timeout,
        // The same as for a peer that does not answer pings, which HTTP/1.1 does not have.
        unread_max: config.keepalive.saturating_add(config.keepalive_timeout),
        closed: tasks.killed(),
    }
}

fn hardened(config: &Config) -> Builder {
    Builder::builder()
        .max_concurrent_streams(config.streams_per_connection_max)
        .http2_keepalive_interval(Some(config.keepalive))
        .http2_keepalive_timeout(Some(config.keepalive_timeout))
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_max_header_list_size(HEADER_LIST_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .accept_http1(true)
}

/// What browsers get instead of the console.
#[cfg(not(feature = "console"))]
fn no_pages() -> axum::Router {
    const WHY: &str = "There are no pages here, because this program was built without the console, which is in the \
                       feature `embedded` of pactum and `console` of pactum-coordinator.\n";
    axum::Router::new().fallback(async || pactum_access::gate::plain(http::StatusCode::NOT_FOUND, WHY))
}

#[cfg(not(feature = "reflection"))]
#[expect(clippy::unnecessary_wraps, reason = "it can fail with the feature")]
fn with_reflection(routes: Routes) -> Result<Routes, ServeError> {
    Ok(routes)
}

/// Adds reflection, in the current version and in the older one that some tools need.
#[cfg(feature = "reflection")]
fn with_reflection(routes: Routes) -> Result<Routes, ServeError> {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(pactum_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let failed = |error: tonic_reflection::server::Error| ServeError::Listen(error.into());
    Ok(routes
        .add_service(builder().build_v1().map_err(failed)?)
        .add_service(builder().build_v1alpha().map_err(failed)?))
}
