//! What both services have in common.

use std::error::Error;

use pactum::observe::Observer;
use pactum::{ContextLayer, Pactum};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::{setting, trap};

/// Connects to the coordinator. If the connection is lost, Pactum makes a new one.
pub(crate) async fn connect() -> anyhow::Result<Pactum> {
    let pactum = Pactum::connect_strict(setting("COORDINATOR")?).await?;
    // Only the example needs this, to kill the service at an exact step.
    pactum.observe(Observer::new(|step| trap::pass(step.name())));
    Ok(pactum)
}

/// Serves gRPC. The layer finds out which transaction a call belongs to.
pub(crate) async fn serve(pactum: Pactum, routes: Routes) -> anyhow::Result<()> {
    let listener = TcpListener::bind(setting("LISTEN")?).await?;
    println!("ready");
    let server = Server::builder().layer(ContextLayer::server()).add_routes(routes);

    // On SIGTERM the server answers its requests, and then Pactum waits for their transactions.
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move { terminate.recv().await.unwrap_or_default() };
    server.serve_with_incoming_shutdown(TcpListenerStream::new(listener), stop).await?;
    pactum.shutdown().await;
    Ok(())
}

/// Keeps the error as the source of the status. There Pactum finds a conflict, after which the caller's closure runs again.
pub(crate) fn failed(error: impl Error + Send + Sync + 'static) -> Status {
    Status::from_error(Box::new(error))
}
