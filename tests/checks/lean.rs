//! The service that `tests/checks/lean` builds and runs.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use pactum::Pactum;

fn get(admin: SocketAddr, host: &str, path: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(admin).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::main]
async fn main() {
    rusqlite::Connection::open_in_memory().unwrap().execute_batch("SELECT 1").unwrap();

    let refused = Pactum::embedded_strict("sqlite:log.db").await.unwrap_err().to_string();
    assert!(refused.contains("the feature `embedded`"), "{refused}");

    let admin = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let pactum = Pactum::embedded_strict_with("memory:").admin(admin).start().await.unwrap();
    for (host, path, status, text) in [
        ("localhost", "/", 404, "built without the console"),
        ("localhost", "/metrics", 200, "pactum_"),
        ("localhost", "/health/live", 200, ""),
        // The gate is there: it refuses other host names, and calls that are no POST.
        ("other.example", "/metrics", 421, "admin_hosts"),
        ("localhost", "/pactum.v1.AdminService/GetServerInfo", 200, "grpc-status: 7"),
    ] {
        let answer = get(admin, host, path);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(text),
            "{path}: {answer}"
        );
    }
    pactum.shutdown().await;
}
