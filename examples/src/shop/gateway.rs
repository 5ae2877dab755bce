//! Starts PostgreSQL, MariaDB and a gateway, and sells a lamp with `examples/gateway/mysql/sell.py`. Run it with
//! `cargo run -p pactum-examples --bin shop_gateway`, or with the URLs of two databases of yours as arguments.
//!
//! It builds the command `pactum`, unless `PACTUM` names one, and installs SQLAlchemy into a temporary folder.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use std::path::Path;

use pactum::BoxError;
use pactum_process::{Child, Signal, free_address, host_and_port};
use tokio::process::Command;

use self::databases::Databases;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let python = tempfile::tempdir()?;
    run(Command::new("python3").args(["-m", "venv"]).arg(python.path())).await?;
    let packages = ["install", "--quiet", "psycopg[binary]", "pymysql[rsa]", "sqlalchemy"];
    run(Command::new(python.path().join("bin/pip")).args(packages)).await?;

    let databases = Databases::open(std::env::args().skip(1).collect(), true).await?;
    let ([orders, stock], [for_postgres, for_mysql]) = (databases.urls(), [free_address(), free_address()]);
    let name = orders.rsplit('/').next().and_then(|end| end.split('?').next()).unwrap_or_default();
    let separator = if stock.contains('?') { '&' } else { '?' };
    let mut gateway = Child::start(
        pactum(&root)
            .args(["gateway", "--log", orders, "--listen", &for_postgres.to_string()])
            .args(["--monitor-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"])
            .arg(format!("--database={name}={orders}"))
            .arg(format!("--database=stock={stock}{separator}listen={}", for_mysql.port())),
    )?;
    loop {
        let line = gateway.hear().await?.ok_or("the gateway has not started")?;
        println!("{line}");
        if line.starts_with("ready") || line.starts_with("serving") {
            break;
        }
    }

    let through = |url: &str, address: String| {
        url.split('?').next().unwrap_or(url).replace(host_and_port(url), &address)
    };
    run(Command::new(python.path().join("bin/python"))
        .arg(root.join("examples/gateway/mysql/sell.py"))
        .args([through(orders, for_postgres.to_string()), through(stock, for_mysql.to_string())])
        .env("PYTHONPATH", root.join("participant-sdk/sqlalchemy/src")))
    .await?;

    gateway.signal(Signal::TERM)?;
    gateway.ended().await?;
    databases.report().await
}

fn pactum(root: &Path) -> Command {
    if let Some(built) = std::env::var_os("PACTUM") {
        return Command::new(built);
    }
    let mut cargo = Command::new("cargo");
    cargo.args(["run", "--quiet", "-p", "pactum-cli", "--"]).current_dir(root);
    cargo
}

async fn run(command: &mut Command) -> Result<(), BoxError> {
    let program = command.as_std().get_program().display().to_string();
    let status = command.status().await.map_err(|error| format!("cannot run {program}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{program} has failed").into()) }
}
