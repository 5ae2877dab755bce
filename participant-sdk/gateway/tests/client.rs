//! A client that sends single messages of PostgreSQL's protocol, and shows the answers as text.

use std::fmt::Display;

use pactum_test_kit::wait::SOON;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

pub(crate) fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind], &u32::try_from(body.len() + 4).unwrap().to_be_bytes()[..], body].concat()
}

pub(crate) fn query(text: &str) -> Vec<u8> {
    message(b'Q', format!("{text}\0").as_bytes())
}

pub(crate) fn parse(name: &str, text: &str) -> Vec<u8> {
    message(b'P', format!("{name}\0{text}\0\0\0").as_bytes())
}

/// With one parameter or none, in the text format.
pub(crate) fn bind(portal: &str, statement: &str, value: Option<&str>) -> Vec<u8> {
    let values = value.map_or(vec![0, 0], |value| {
        [&[0, 1], &u32::try_from(value.len()).unwrap().to_be_bytes()[..], value.as_bytes()].concat()
    });
    message(b'B', &[format!("{portal}\0{statement}\0\0\0").as_bytes(), &values, &[0, 0]].concat())
}

pub(crate) fn execute(portal: &str) -> Vec<u8> {
    message(b'E', format!("{portal}\0\0\0\0\0").as_bytes())
}

pub(crate) fn sync() -> Vec<u8> {
    message(b'S', &[])
}

/// A statement in the extended protocol, without a Sync.
pub(crate) fn extended(text: &str) -> Vec<u8> {
    [parse("", text), bind("", "", None), execute("")].concat()
}

/// Executes a prepared statement with one parameter or none, without a Sync.
pub(crate) fn prepared(name: &str, value: Option<&str>) -> Vec<u8> {
    [bind("", name, value), execute("")].concat()
}

/// The first message of a connection has no type.
fn first_message(body: &[u8]) -> Vec<u8> {
    message(0, body)[1..].to_vec()
}

pub(crate) fn start_message(user: &str, database: &str) -> Vec<u8> {
    first_message(format!("\0\x03\0\0user\0{user}\0database\0{database}\0\0").as_bytes())
}

pub(crate) fn cancel_request(key: &[u8]) -> Vec<u8> {
    first_message(&[&[4, 210, 22, 46], key].concat())
}

pub(crate) const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
pub(crate) const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];

pub(crate) struct Client {
    pub(crate) socket: BufReader<TcpStream>,
    pub(crate) key: Vec<u8>,
    /// The text of the last error or notice.
    pub(crate) report: String,
}

impl Client {
    /// Connects, and says nothing.
    pub(crate) async fn open(port: u16) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        Self { socket: BufReader::new(socket), key: Vec::new(), report: String::new() }
    }

    /// Logs in with the password `secret`, in clear text.
    pub(crate) async fn log_in(port: u16, user: &str, database: &str) -> Result<Self, String> {
        let mut client = Self::open(port).await;
        client.send(&start_message(user, database)).await;
        loop {
            match client.next().await.as_deref() {
                Some("R 3") => client.send(&message(b'p', b"secret\0")).await,
                Some("Z I") => return Ok(client),
                Some(error) if error.starts_with('F') => return Err(format!("{error} {}", client.report)),
                Some(_) => {}
                None => return Err(String::from("closed")),
            }
        }
    }

    /// Sends a cancel request on a new connection, and checks that the gateway closes it without an answer.
    pub(crate) async fn cancel(port: u16, key: &[u8]) {
        assert_eq!(Self::open(port).await.exchange(&[cancel_request(key)]).await, [""; 0]);
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        // An error shows when the answer is read.
        self.socket.write_all(bytes).await.ok();
    }

    /// The next message: its type and what matters of it. A fatal error has the type `F`. `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<String> {
        let kind = tokio::time::timeout(SOON, self.socket.read_u8()).await.expect("an answer").ok()?;
        let mut body = vec![0; self.socket.read_u32().await.ok()? as usize - 4];
        self.socket.read_exact(&mut body).await.ok()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).split('\0').next().unwrap().to_owned();
        Some(match kind {
            b'E' | b'N' => {
                let field =
                    |code| body.split(|byte| *byte == 0).find_map(|it| it.strip_prefix(&[code])).map(text);
                self.report = b"MH".map(|code| field(code).unwrap_or_default()).join(" ");
                let kind = if field(b'V').unwrap() == "FATAL" { 'F' } else { kind.into() };
                format!("{kind} {}", field(b'C').unwrap())
            }
            b'C' | b'Z' => format!("{} {}", char::from(kind), text(&body)),
            b'T' => format!("T {}", text(&body[2..])),
            b'D' => format!("D {}", text(body.get(6..).unwrap_or_default())),
            b'R' => format!("R {}", body[3]),
            b'K' => {
                self.key = body;
                String::from("K")
            }
            _ => char::from(kind).to_string(),
        })
    }

    /// The answers up to the next ReadyForQuery or the end, without changes of settings.
    pub(crate) async fn answers(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        while let Some(answer) = self.next().await {
            all.extend((answer != "S").then(|| answer.clone()));
            if answer.starts_with('Z') {
                break;
            }
        }
        all
    }

    pub(crate) async fn exchange(&mut self, messages: &[Vec<u8>]) -> Vec<String> {
        self.send(&messages.concat()).await;
        self.answers().await
    }

    pub(crate) async fn ask(&mut self, text: &str) -> Vec<String> {
        self.exchange(&[query(text)]).await
    }

    /// Runs statements in the extended protocol, with one Sync at the end.
    pub(crate) async fn pipeline(&mut self, texts: &[&str]) -> Vec<String> {
        self.exchange(&[texts.iter().flat_map(|text| extended(text)).collect(), sync()]).await
    }

    /// Runs a statement that must succeed. Returns its first value, if there is one.
    pub(crate) async fn run(&mut self, text: &str) -> String {
        let answers = self.ask(text).await;
        let is_done = answers.last().is_some_and(|last| last.starts_with('Z'));
        assert!(
            is_done && !answers.iter().any(|it| it.starts_with('E')),
            "{text}: {answers:?} {}",
            self.report
        );
        answers.iter().find_map(|answer| answer.strip_prefix("D ")).unwrap_or_default().to_owned()
    }

    /// Begins a root, and returns its context.
    pub(crate) async fn begin(&mut self) -> String {
        self.run("BEGIN").await;
        self.run("SELECT pactum.begin(600)").await
    }

    /// Begins a transaction that joins, and returns its branch.
    pub(crate) async fn join(&mut self, context: &str) -> String {
        self.run("BEGIN").await;
        self.run(&format!("SELECT pactum.join('{context}')")).await
    }

    /// Begins a root, lets another client join, and includes that branch.
    pub(crate) async fn begin_with(&mut self, other: &mut Self) {
        let branch = other.join(&self.begin().await).await;
        self.include(&branch).await;
    }

    /// Returns the receipt.
    pub(crate) async fn include(&mut self, branch: &str) -> String {
        self.run(&format!("SELECT pactum.include('{branch}')")).await
    }

    pub(crate) async fn insert(&mut self, item: impl Display) {
        self.run(&format!("INSERT INTO items VALUES ({item})")).await;
    }

    /// Commits an item in a transaction that has only this root.
    pub(crate) async fn commit_item(&mut self, item: impl Display) {
        self.begin().await;
        self.insert(item).await;
        self.run("COMMIT").await;
    }

    /// Commits a joined branch of another client, includes it, and commits this root.
    pub(crate) async fn commit_with(&mut self, other: &mut Self, branch: &str) {
        other.run("COMMIT").await;
        self.include(branch).await;
        self.run("COMMIT").await;
    }
}
