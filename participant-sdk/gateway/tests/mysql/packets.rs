//! Commands that drivers seldom send, and packets that they never send.

use pactum_gateway::Options;
use pactum_gateway::protocol::mysql::handshake::Response;
use pactum_gateway::protocol::mysql::{Event, Proxy};
use pactum_gateway::protocol::{BUFFER_MAX, Protocol as _};
use pactum_test_kit::Sql as _;
use pactum_test_kit::mysql::{self, MysqlKind};
use pactum_test_kit::proxy::contains;
use pactum_test_kit::wait::soon;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Stand, on_each};
use crate::stand::NONE;

const FULL: usize = 0xff_ffff;

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

/// A response with a database, and without the right to send several statements at once.
pub(super) fn response(name: &str, proof: &[u8], plugin: &str) -> Vec<u8> {
    let capabilities: u32 = 0x1 | 0x8 | 0x80 | 0x200 | 0x2000 | 0x8000 | 0x2_0000 | 0x4_0000 | 0x8_0000;
    let length = u8::try_from(proof.len()).unwrap();
    let fixed = [&capabilities.to_le_bytes()[..], &[0, 0, 0, 64, 45], &[0; 23]].concat();
    [&fixed, name.as_bytes(), &[0, length], proof, format!("{name}\0{plugin}\0").as_bytes()].concat()
}

/// A client that sends single packets.
pub(super) struct Raw(TcpStream);

impl Raw {
    /// Connects, and reads the greeting.
    pub(super) async fn open(port: u16) -> Self {
        let mut raw = Self(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
        assert_eq!(raw.next().await.unwrap()[0], 10);
        raw
    }

    pub(super) async fn respond(&mut self, name: &str, proof: &[u8], plugin: &str) {
        self.send(&[(1, &response(name, proof, plugin))]).await;
    }

    /// Logs in to an account without a password.
    async fn log_in(stand: &Stand) -> Self {
        let mut raw = Self::open(stand.port).await;
        raw.respond(&stand.name, b"", "mysql_clear_password").await;
        if raw.next().await.unwrap()[0] == 0xfe {
            raw.send(&[(3, b"")]).await;
            assert_eq!(raw.next().await.unwrap()[0], 0);
        }
        raw
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) {
        // An error shows when the answer is read.
        self.0.write_all(bytes).await.ok();
    }

    pub(super) async fn send(&mut self, packets: &[(u8, &[u8])]) {
        self.write(&packets.iter().flat_map(|(sequence, body)| packet(*sequence, body)).collect::<Vec<_>>())
            .await;
    }

    /// The body of the next packet. `None` at the end.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        let head = soon("an answer", self.0.read_u32_le()).await.ok()?;
        let mut body = vec![0; head as usize & FULL];
        self.0.read_exact(&mut body).await.ok().map(|_| body)
    }

    /// Sends a command whose answer has one packet.
    async fn command(&mut self, body: &[u8]) -> Vec<u8> {
        self.send(&[(0, body)]).await;
        self.next().await.unwrap()
    }

    /// Reads the packets up to the end of a list of columns or rows, and returns the last one before that.
    async fn list(&mut self) -> Vec<u8> {
        let mut last = Vec::new();
        loop {
            match self.next().await.unwrap() {
                end if end.len() == 5 && end[0] == 0xfe => return last,
                error if error.first() == Some(&0xff) => panic!("{}", error.escape_ascii()),
                body => last = body,
            }
        }
    }

    /// Reads a result, and returns its last row.
    async fn result(&mut self) -> Vec<u8> {
        self.list().await;
        self.list().await
    }

    async fn call(&mut self, call: &str) -> Vec<u8> {
        self.send(&[(0, format!("\x03SELECT pactum.{call}").as_bytes())]).await;
        self.result().await
    }

    async fn commit(&mut self) {
        self.call("finish('')").await;
        assert_eq!(self.call("commit()").await, b"\x09committed");
    }
}

async fn with_raw_client(test: impl AsyncFn(&Stand, Raw)) {
    for kind in MysqlKind::under_test() {
        let mut options = Options::default();
        options.unsafe_trust = true;
        let server = mysql::own(kind, &[("local_infile", "ON"), ("max_allowed_packet", "64M")]);
        let stand = Stand::on(&server, options).await;
        stand.direct.run(&format!("ALTER USER {} IDENTIFIED BY ''", stand.name)).await;
        test(&stand, Raw::log_in(&stand).await).await;
    }
}

#[tokio::test]
async fn a_call_is_found_after_each_kind_of_answer_and_never_in_data() {
    with_raw_client(async |stand, mut raw| {
        stand
            .direct
            .run("CREATE TABLE texts (t LONGBLOB); CREATE PROCEDURE two() BEGIN SELECT 1; SELECT 2; END")
            .await;
        let lookalike = b"\x03SELECT pactum.roll_back()\n";
        raw.call("enter('timeout_ms=600000')").await;

        // Every 256th packet of a file has the sequence number of a command.
        assert_eq!(raw.command(b"\x03LOAD DATA LOCAL INFILE 'f' INTO TABLE texts").await[0], 0xfb);
        let file: Vec<_> = (2..=255).chain(0..=9).map(|sequence| (sequence, &lookalike[..])).collect();
        raw.send(&[&file[..], &[(10, b"")]].concat()).await;
        assert_eq!(raw.next().await.unwrap()[0], 0);

        // A command and a row of several packets. The row begins like the end of a result.
        let start = [&b"\x03SELECT '"[..], &vec![b'x'; FULL - 9]].concat();
        raw.send(&[(0, &start), (1, &[&lookalike[..], b"' AS a"].concat())]).await;
        assert!(raw.result().await.ends_with(lookalike));

        // Several results, a cursor, and a call, all sent ahead.
        let statement = raw.command(b"\x16SELECT t FROM texts").await[1..5].to_vec();
        raw.list().await;
        let execute = [&[0x17], &statement[..], &[1, 1, 0, 0, 0]].concat();
        let fetch = [&[0x1c], &statement[..], &[1, 0, 0, 0]].concat();
        raw.send(&[(0, b"\x03CALL two()"), (0, &execute), (0, &fetch), (0, b"\x03SELECT pactum.turn()")])
            .await;
        assert_eq!([raw.result().await, raw.result().await], [b"\x011", b"\x012"]);
        assert_eq!(raw.next().await.unwrap()[0], 0);
        raw.list().await;
        assert!(contains(&raw.list().await, "roll_back"));
        assert_eq!(raw.result().await, b"\x02ok");

        raw.commit().await;
        assert_eq!(stand.direct.value::<i64>("SELECT COUNT(*) FROM texts").await, 264);
    })
    .await;
}

#[tokio::test]
async fn a_client_may_send_several_statements_only_if_it_has_asked_and_may_not_reset_a_branch() {
    with_raw_client(async |stand, mut raw| {
        for (option, first_byte) in [(None, 0xff), (Some(0), 0), (Some(1), 0xff)] {
            if let Some(option) = option {
                raw.command(&[0x1b, option, 0]).await;
            }
            raw.call("enter('')").await;
            raw.commit().await;
            assert_eq!(raw.command(b"\x03DO 1; DO 2").await[0], first_byte);
            if first_byte == 0 {
                raw.next().await;
            }
        }

        assert!(contains(&raw.command(b"\x12\x04\0\0\0\0\0\x01\0\0\0").await, "For replication"));
        assert_eq!(raw.command(b"\x1f").await[0], 0);
        let change_user = format!("\x11{0}\0\0{0}\0", stand.name);
        for reset in [b"\x1f", change_user.as_bytes()] {
            raw.call("enter('')").await;
            raw.command(b"\x03INSERT INTO items VALUES (1)").await;
            assert!(contains(&raw.command(reset).await, "a reset of its connection"));
            assert_eq!((raw.next().await, stand.items().await), (None, NONE.map(Vec::from)));
            raw = Raw::log_in(stand).await;
        }

        raw.send(&[(7, b"\x03DO 1")]).await;
        assert_eq!(raw.next().await, None);
    })
    .await;
}

#[tokio::test]
async fn a_long_call_is_taken_up_to_its_limit() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        let padded = |spaces| format!("SELECT pactum.catch_up('{}')", " ".repeat(spaces));
        assert_eq!(stock.run(&padded(500_000)).await, "ok");
        for spaces in [600_000, 17_000_000] {
            stock.fails(&padded(spaces), &["54000", "at most"]).await;
        }
        stock.commit_item(1).await;
    })
    .await;
}

/// `tests/fuzz` does the same for longer.
#[test]
fn random_packets_neither_panic_nor_fill_the_memory() {
    let texts: [&[u8]; 6] = [
        b"\x03SELECT pactum.enter('')",
        b"\x03SAVEPOINT `a`",
        b"\0\0\0\x02\0\0\0",
        b"\xfe\0\0\x08\0",
        b"\xff\x01",
        b"\x17",
    ];
    for seed in crate::seeds(300, 100_000) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut proxy = Proxy::new(&Response::read(response("me", b"proof", ""), 1).unwrap(), false);
        'session: for _ in 0..200 {
            let mut body = texts[random.random_range(0..texts.len())].to_vec();
            if random.random_ratio(1, 3) {
                body = (0..random.random_range(0..12)).map(|_| random.random()).collect();
            }
            let buffers = proxy.buffers();
            if random.random() { buffers.from_client } else { buffers.from_server }
                .extend(packet(u8::from(random.random_ratio(1, 50)), &body));
            loop {
                match proxy.advance() {
                    Err(_) => break 'session,
                    Ok(None) => break,
                    Ok(Some(Event::Call(..))) => proxy.run("DO 0"),
                    Ok(Some(_)) => proxy.answer("ok"),
                }
            }
            assert!(
                proxy.buffers().to_client.len() + proxy.buffers().to_server.len() < BUFFER_MAX,
                "seed {seed}"
            );
        }
    }
}
