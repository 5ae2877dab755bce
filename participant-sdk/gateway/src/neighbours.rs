//! Other gateways on this machine with a coordinator inside.
//!
//! A balancer can lead the connections of one transaction to several of them. A branch must enlist at the coordinator of its
//! root, which has no address. So each serves its coordinator at a Unix socket that is named after the incarnation. Every
//! context contains that, so nothing is configured and nothing is stored in the log. Both ends must have the same user.
//!
//! An address in the log would give each of them a share of all recovery, and would need access control.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;

use pactum::{Cluster, Connector, Incarnation, Pactum, Participant};
use pactum_timers::gateway::NEIGHBOUR_ANSWER;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How many are remembered after their end.
const GONE_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Neighbours(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    own: Option<(Incarnation, AbortOnDropHandle<()>)>,
    running: Vec<(Way, Pactum)>,
    gone: VecDeque<Incarnation>,
}

/// How participants reach the coordinator of another gateway.
#[derive(Debug)]
pub(crate) struct Way {
    owner: Incarnation,
    address: String,
    gone: CancellationToken,
}

impl Way {
    /// Returns whether the address is valid.
    pub(crate) fn attach(&self, participant: &Participant) -> bool {
        let connector = connector(self.owner, self.gone.clone());
        participant.attach_to(self.owner, &self.address, &connector, self.gone.clone()).is_ok()
    }
}

/// The coordinator of another gateway.
pub(crate) enum Neighbour {
    Running(Pactum),
    Gone,
}

impl Neighbour {
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, Self::Gone)
    }
}

impl Neighbours {
    /// Lets the others reach our coordinator, if it is embedded.
    pub(crate) fn serve(&self, pactum: &Pactum, own: Incarnation) {
        let (Some(services), mut known) = (pactum.embedded_services(), self.known()) else { return };
        if known.is_own(own) {
            return;
        }
        let bound = UnixListener::bind(socket(own));
        let serving = async move {
            let served = async {
                let admitted = UnixListenerStream::new(bound?).map(|stream| stream.and_then(of_our_user));
                tonic::transport::Server::builder()
                    .serve_with_incoming(services, admitted)
                    .await
                    .map_err(io::Error::other)
            };
            if let Err(error) = served.await {
                tracing::warn!(%error, "other gateways on this machine cannot join our transactions");
            }
        };
        known.own = Some((own, AbortOnDropHandle::new(tokio::spawn(serving))));
    }

    /// Finds the gateway whose coordinator this is, unless it has another log. At the first time, the participants attach to it.
    pub(crate) async fn find(
        &self,
        owner: Incarnation,
        cluster: Option<Cluster>,
        attach_all: impl FnOnce(&Way) -> bool,
    ) -> Option<Neighbour> {
        if self.known().is_own(owner) {
            return None;
        }
        if let Some(found) = self.known().find(owner) {
            return Some(found);
        }
        dial(owner).await.ok()?;
        let (address, gone) = (format!("http://gateway-{owner}:1"), CancellationToken::new());
        let connector = connector(owner, gone.clone());
        let builder = || {
            Pactum::builder_strict([&address])
                .connector(connector.clone())
                .discovery(false)
                .grace(NEIGHBOUR_ANSWER.get())
        };
        // A copy for tests may run beside its original.
        let answered = builder().connect_timeout(NEIGHBOUR_ANSWER.get()).connect().await.ok();
        if answered.and_then(|it| it.cluster()).zip(cluster).is_some_and(|(theirs, ours)| theirs != ours) {
            return None;
        }
        let mut known = self.known();
        known.find(owner).or_else(|| {
            let pactum = builder().connect_lazy().ok()?;
            let way = Way { owner, address: address.clone(), gone };
            if !attach_all(&way) {
                return None;
            }
            tracing::info!(incarnation = %owner, "attaching to another gateway on this machine");
            known.running.push((way, pactum.clone()));
            Some(Neighbour::Running(pactum))
        })
    }

    /// Attaches a new participant to those that are known. None is found until `keep` has returned.
    pub(crate) fn introduce(&self, participant: Participant, keep: impl FnOnce(Participant)) {
        let known = self.known();
        for (way, _) in &known.running {
            way.attach(&participant);
        }
        keep(participant);
    }

    /// Ends all connections and our socket.
    pub(crate) fn close(&self) {
        *self.known() = Known::default();
    }

    /// Also lets go of those that have ended. No panic is possible while the lock is held.
    fn known(&self) -> MutexGuard<'_, Known> {
        let mut known = self.0.lock();
        let Known { running, gone, .. } = &mut *known;
        for (ended, ..) in running.extract_if(.., |(way, _)| way.gone.is_cancelled()) {
            gone.push_front(ended.owner);
            gone.truncate(GONE_MAX);
        }
        known
    }
}

impl Known {
    fn is_own(&self, owner: Incarnation) -> bool {
        self.own.as_ref().is_some_and(|(own, _)| *own == owner)
    }

    fn find(&self, owner: Incarnation) -> Option<Neighbour> {
        let running = self.running.iter().find(|(way, _)| way.owner == owner);
        running
            .map(|(_, pactum)| Neighbour::Running(pactum.clone()))
            .or_else(|| self.gone.contains(&owner).then_some(Neighbour::Gone))
    }
}

/// On Linux it has no file, and reaches as far as loopback does.
fn socket(owner: Incarnation) -> PathBuf {
    format!("{}pactum-gateway-{owner}", if cfg!(target_os = "linux") { "\0" } else { "/tmp/" }).into()
}

async fn dial(owner: Incarnation) -> io::Result<UnixStream> {
    of_our_user(UnixStream::connect(socket(owner)).await?)
}

/// An incarnation never comes back, so it is `gone` once its socket is.
fn connector(owner: Incarnation, gone: CancellationToken) -> Connector {
    Connector::new(move |_| {
        let gone = gone.clone();
        async move {
            dial(owner).await.inspect_err(|error| {
                if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::PermissionDenied)
                {
                    gone.cancel();
                }
            })
        }
    })
}

fn of_our_user(stream: UnixStream) -> io::Result<UnixStream> {
    let ours = UnixStream::pair()?.0.peer_cred()?.uid();
    if stream.peer_cred()?.uid() == ours { Ok(stream) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}
