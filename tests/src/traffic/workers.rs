//! A minimal HTTP server that handles at most a fixed number of requests at a time. It inherits its listening socket as
//! standard input.
//!
//! `axum::serve` is not used, because it would accept more connections than there are workers, and would close the
//! newest ones without an answer when it shuts down.

use std::os::fd::AsFd;

use axum::Router;
use axum::body::{Body, to_bytes};
use pactum::BoxError;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tower::ServiceExt;

/// Serves up to `workers` requests at a time. After SIGTERM, it answers the requests already accepted, and returns.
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

/// Reads one HTTP request, which must have no body, and writes the response. On an error, the connection is just
/// closed.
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
