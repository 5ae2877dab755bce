//! Checks that a PostgreSQL server answers, without logging in. We ask whether it offers TLS, and read the one-byte
//! reply.

use std::io;

use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The two 32-bit words of PostgreSQL's `SSLRequest` message: its length and its request code.
const SSL_REQUEST: [u32; 2] = [8, 80_877_103];

pub(super) async fn ping(options: &PgConnectOptions) -> io::Result<()> {
    let (host, port) = (options.get_host(), options.get_port());
    #[cfg(unix)]
    if let Some(folder) = options.get_socket().cloned().or_else(|| host.starts_with('/').then(|| host.into()))
    {
        return ask(tokio::net::UnixStream::connect(folder.join(format!(".s.PGSQL.{port}"))).await?).await;
    }
    ask(TcpStream::connect((host.trim_matches(['[', ']']), port)).await?).await
}

async fn ask(mut server: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    server.write_all(SSL_REQUEST.map(u32::to_be_bytes).as_flattened()).await?;
    server.read_u8().await.map(drop)
}
