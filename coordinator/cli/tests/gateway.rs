//! `pactum gateway` as a process: its settings, its operation, and the examples of `examples/gateway`.

mod examples;
#[cfg(feature = "relay")]
mod footprint;
mod guest;
mod operation;
mod output;
mod settings;
mod tenants;
mod tls;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use pactum_postgres_server::PostgresServer;
use serde_json::Value;

pub(crate) use self::examples::PYTHON;
use crate::support::{LONG, pactum};

fn example(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/gateway").join(path)
}

/// A server with the databases and the login of the examples.
struct Shop(PostgresServer);

impl Shop {
    fn open() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let server = PostgresServer::start_with(settings).unwrap();
        server.psql("postgres", "CREATE ROLE me LOGIN PASSWORD 'secret'").unwrap();
        for name in ["orders", "stock"] {
            server.create_database(name).unwrap();
            let tables = std::fs::read_to_string(example(&format!("{name}.sql"))).unwrap();
            server.psql(name, &format!("ALTER DATABASE {name} OWNER TO me; SET ROLE me; {tables}")).unwrap();
        }
        Self(server)
    }

    fn url(&self, database: &str) -> String {
        url(self.0.port(), database)
    }

    /// The command with a coordinator inside. It reaches the databases at this port.
    fn command(&self, port: u16) -> Command {
        let mut command = gateway(&["--log", &self.url("orders"), "--admin-listen", "127.0.0.1:0"]);
        command.args(["orders", "stock"].map(|name| format!("--database={name}={}", url(port, name))));
        command
    }

    /// Waits until no branch has a lock. Returns the number of orders, which must be that of the missing pieces.
    #[track_caller]
    fn sold(&self) -> u32 {
        let count = |database, table, what| {
            let lock = format!("SET lock_timeout = {}; LOCK {table} IN EXCLUSIVE MODE", LONG.as_millis());
            let counted = self.0.psql(database, &format!("{lock}; SELECT {what} FROM {table}")).unwrap();
            counted.trim().parse::<u32>().unwrap()
        };
        let (orders, missing) =
            (count("orders", "orders", "count(*)"), count("stock", "items", "2000 - sum(pieces)"));
        assert_eq!(orders, missing, "half a purchase");
        orders
    }

    fn psql(&self, url: &str, statements: &[&str]) -> Output {
        let mut psql = Command::new(self.0.bin().join("psql"));
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", url])
            .args(statements.iter().flat_map(|sql| ["-c", sql]));
        psql.output().unwrap()
    }
}

fn url(port: u16, database: &str) -> String {
    format!("postgres://me:secret@127.0.0.1:{port}/{database}")
}

/// The command on free ports, with these other options.
fn gateway(more: &[&str]) -> Command {
    pactum(
        &[&["gateway", "--listen", "127.0.0.1:0", "--monitor-listen", "127.0.0.1:0", "-o", "json"], more]
            .concat(),
    )
}

/// A gateway that is ready. It is killed when dropped.
struct Gateway {
    child: Child,
    addresses: Value,
}

impl Gateway {
    fn start(command: &mut Command) -> Self {
        let (mut child, mut line) = (command.stdout(Stdio::piped()).spawn().unwrap(), String::new());
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let gateway = Self { child, addresses: serde_json::from_str(&line).unwrap_or_default() };
        assert!(gateway.addresses.is_object(), "the gateway has not started: {line:?}");
        gateway
    }

    fn port(&self) -> u16 {
        self.addresses["clients"].as_str().unwrap().rsplit_once(':').unwrap().1.parse().unwrap()
    }

    /// The body and the status of an answer of its HTTP address.
    fn get(&self, path: &str) -> String {
        let url = format!("{}{path}", self.addresses["monitor"].as_str().unwrap());
        crate::support::stdout(
            &Command::new("curl")
                .args(["-s", "--noproxy", "*", "-w", "%{http_code}", &url])
                .output()
                .unwrap(),
        )
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
