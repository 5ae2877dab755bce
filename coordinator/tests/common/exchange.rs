//! A plain HTTP/1.1 client that sends exactly the headers it is given.

use std::fmt::Write as _;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::soon;

/// An HTTP answer.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Answer {
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// The cookie whose name contains `name`, in the form `name=value`.
    pub fn cookie(&self, name: &str) -> String {
        let set = self.headers.iter().filter(|(key, _)| key == "set-cookie");
        let cookie = set.map(|(_, value)| value).find(|value| value.contains(name)).unwrap();
        cookie.split(';').next().unwrap().to_owned()
    }

    /// The value that the page's forms carry.
    pub fn seal(&self) -> &str {
        let (_, rest) = self.body.split_once("name=\"seal\" value=\"").unwrap();
        rest.split_once('"').unwrap().0
    }
}

pub async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> Answer {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut bytes = Vec::new();
    // A peer may close the connection without a TLS goodbye. Its answer is complete all the same.
    drop(soon("the answer", stream.read_to_end(&mut bytes)).await);
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let mut lines = head.split("\r\n");
    let status = lines.next().unwrap().split(' ').nth(1).unwrap_or("0").parse().unwrap();
    let headers = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(key, value)| (key.to_ascii_lowercase(), value.to_owned()))
        .collect();
    Answer { status, headers, body: body.to_owned() }
}

/// A request with these headers. `Host` is the address unless given.
pub fn request(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> String {
    let mut text = format!("{line} HTTP/1.1\r\nConnection: close\r\n");
    if !headers.iter().any(|(name, _)| *name == "Host") {
        write!(text, "Host: {address}\r\n").unwrap();
    }
    for (name, value) in headers {
        write!(text, "{name}: {value}\r\n").unwrap();
    }
    if !body.is_empty() {
        let length = body.len();
        write!(text, "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {length}\r\n")
            .unwrap();
    }
    text + "\r\n" + body
}

pub async fn get(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Answer {
    let stream = TcpStream::connect(address).await.unwrap();
    exchange(stream, &request(address, &format!("GET {path}"), headers, "")).await
}

pub async fn post(address: SocketAddr, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let stream = TcpStream::connect(address).await.unwrap();
    exchange(stream, &request(address, &format!("POST {path}"), headers, body)).await
}
