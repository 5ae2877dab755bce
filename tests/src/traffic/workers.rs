//! An HTTP server with a fixed number of workers, on the listening socket that is its standard input.
//!
//! `axum::serve` would accept more connections than it has workers, and close the newest ones unanswered at a stop.

use std::os::fd::AsFd;

use axum::Router;
use axum::body::{Body, to_bytes};
use pactum::BoxError;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tower::ServiceExt;

/// Returns after SIGTERM, when all accepted requests are answered.
pub(super) async fn serve(routes: Router, workers: u32) -> Result<(), BoxError> {
    let listener = std::net::TcpListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let mut stop = signal(SignalKind::terminate())?;
    let (mut busy, workers) = (JoinSet::new(), usize::try_from(workers)?);
    tracing::info!("the shop is open");

    loop {
        tokio::select! {
            _ = stop.recv() => break,
            Some(_) = busy.join_next() => {}
            accepted = listener.accept(), if busy.len() < workers => {
                busy.spawn(exchange(routes.clone(), accepted?.0));
            }
        }
    }

    busy.join_all().await;
    Ok(())
}

/// Answers one request without a body. After an error, the client sees a closed connection.
async fn exchange(routes: Router, mut stream: TcpStream) -> Result<(), BoxError> {
    let mut lines = BufReader::new(&mut stream).lines();
    let first = lines.next_line().await?.unwrap_or_default();
    let mut request = http::Request::post(first.split(' ').nth(1).unwrap_or_default());
    while let Some((name, value)) = lines.next_line().await?.unwrap_or_default().split_once(": ") {
        request = request.header(name, value);
    }

    let request = request.body(Body::empty())?;
    let (head, body) = routes.oneshot(request).await?.into_parts();

    let mut response = format!("HTTP/1.0 {}\r\n", head.status).into_bytes();
    for (name, value) in &head.headers {
        response.extend(format!("{name}: {}\r\n", value.to_str()?).bytes());
    }
    response.extend_from_slice(b"\r\n");
    response.extend_from_slice(&to_bytes(body, usize::MAX).await?);
    stream.write_all(&response).await?;
    Ok(())
}
