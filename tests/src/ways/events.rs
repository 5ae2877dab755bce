//! What happens around a service: to its tables, its login, its network and its servers.
//!
//! After each of them the service works again, so that the next can follow.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use pactum_postgres_server::{PgBouncer, PoolMode, PostgresServer};
use pactum_test_kit::wait::eventually;
use sqlx::PgPool;
use tokio::time::{Instant, sleep};

use super::Way;
use super::databases::{Databases, Login};
use super::program::{Answer, NO_DEADLINE, Part, Program, Sql};
use super::tap::Link;
use super::value::Value;
use super::world::World;

/// Only a branch that is decided gets this message.
const COMMIT: &str = "COMMIT PREPARED";

/// The timeout of a transfer that cannot commit.
const SHORT: Duration = Duration::from_secs(2);

/// Time for an embedded coordinator to take over from a dead one.
const TAKEOVER: Duration = Duration::from_secs(8);

/// After this time the SDKs count a connection as idle.
const IDLE: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    WiderColumns,
    ShorterLimits,
    NewPassword,
    NewLogin,
    Twin,
    Firewall,
    SessionPooler,
    TransactionPooler,
    CancelledWait,
    Switchover,
    LossyFailover,
}

impl Event {
    /// Whether it takes seconds, or changes the server of the databases.
    pub(super) fn is_slow(self) -> bool {
        !matches!(self, Self::WiderColumns | Self::ShorterLimits | Self::NewPassword)
    }

    /// `server` has the world's databases.
    pub(super) async fn happen(self, world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
        match self {
            Self::WiderColumns => wider_columns(world).await,
            Self::ShorterLimits => shorter_limits(world, server).await,
            Self::NewPassword => new_password(world).await,
            Self::NewLogin => new_login(world).await,
            Self::Twin => twin(world, server).await,
            Self::Firewall => firewall(world).await,
            Self::SessionPooler => pooler(world, server, PoolMode::Session).await,
            Self::TransactionPooler => pooler(world, server, PoolMode::Transaction).await,
            Self::CancelledWait => cancelled_wait(world, server).await,
            Self::Switchover => switchover(world, server).await,
            Self::LossyFailover => lossy_failover(world, server).await,
        }
    }
}

async fn commit(world: &mut World, program: &Program) -> anyhow::Result<()> {
    ensure!(world.compare(program).await? == Answer::Committed, "it should commit");
    Ok(())
}

/// A session may remember the types of a statement's parameters, and round the next values to them.
async fn wider_columns(world: &mut World) -> anyhow::Result<()> {
    for (id, is_wide, large) in [(1, false, 7), (2, true, 1 << 40)] {
        world.databases.set_columns(is_wide).await?;
        let values = [
            Value::Integer(Some(id)),
            Value::Integer(Some(large)),
            Value::Numeric(Some("1234567.89".into())),
            Value::Time(Some("2031-05-06 12:34:56.789".into())),
        ];
        let insert = "INSERT INTO items (id, amount, large, price, moment) VALUES (?, 1, ?, ?, ?)";
        let part = |database| Part::new(database, [Sql::new(insert).values(values.clone())]);
        commit(world, &Program::new([0, 1].map(part))).await?;
    }
    Ok(())
}

/// All ways set the same idle limit in a branch, and leave the limits of the login that are shorter.
async fn shorter_limits(world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
    const LIMITS: [&str; 3] = ["lock_timeout", "idle_in_transaction_session_timeout", "statement_timeout"];
    let role = format!("ALTER ROLE \"{}\"", world.login.name);
    for (id, usual, expected) in [(1, "'100s'", "= '100s'"), (2, "DEFAULT", "BETWEEN '101s' AND '11min'")] {
        let mut program = Program::transfer(id);
        for limit in LIMITS {
            server.psql("postgres", &format!("{role} SET {limit} = {usual}"))?;
            // No code of the program runs between declared statements, so their sessions have a fixed idle limit.
            let is_fixed = limit == LIMITS[1] && matches!(world.way(), Way::AtCommit | Way::LastAtCommit);
            let is_ours = limit == LIMITS[1] || world.way().declares();
            let expected = match (is_fixed, is_ours, usual) {
                (true, ..) => "= '10s'",
                (_, false, "DEFAULT") => "= '0'",
                _ => expected,
            };
            let holds = format!("current_setting('{limit}')::interval {expected}");
            let check = Sql::new(format!("UPDATE items SET amount = amount WHERE id = 0 AND {holds}"));
            program.parts[0].statements.push(check.rows(1));
        }
        world.restart().await?;
        let answer = world.run(&program, &[]).await?.answer;
        ensure!(answer == Answer::Committed, "with the limits {usual}: {answer:?}");
    }
    Ok(())
}

async fn new_password(world: &mut World) -> anyhow::Result<()> {
    let login = Login { password: "new", ..world.login.clone() };
    world.databases.set_password(&login).await?;
    world.log_in(login)?;
    world.tap.close(Link::Database);
    world.until_committed(1).await
}

/// The former login has prepared the branch.
async fn new_login(world: &mut World) -> anyhow::Result<()> {
    let former = world.login.clone();
    let next = world.databases.add_login(&former.name).await?;
    let (expected, held) = world.run_until(&Program::transfer(1), COMMIT).await?;
    world.kill().await?;
    drop(held);
    world.login = next;
    world.restart().await?;
    world.expect(&expected).await?;
    world.login = former;
    world.restart().await
}

/// For a while only the wrong databases can be asked to commit.
async fn twin(world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
    let (mut others, login) = Databases::create(world.way(), &[server; 2]).await?;
    let before = others.settled().await?;
    let _twin = world.start_other(others.urls.iter().map(|url| login.url(url)).collect()).await?;
    commit(world, &Program::transfer(1)).await?;
    let (expected, held) = world.run_until(&Program::transfer(2), COMMIT).await?;
    world.kill().await?;
    drop(held);
    // Nothing shows that a coordinator has chosen not to send the decision.
    sleep(TAKEOVER).await;
    world.restart().await?;
    world.expect(&expected).await?;
    ensure!(others.settled().await? == before, "the other databases have changed");
    Ok(())
}

async fn firewall(world: &mut World) -> anyhow::Result<()> {
    commit(world, &Program::transfer(1)).await?;
    sleep(IDLE).await;
    world.tap.silence(Link::Database, NO_DEADLINE);
    commit(world, &Program::transfer(2)).await
}

async fn pooler(world: &mut World, server: &PostgresServer, mode: PoolMode) -> anyhow::Result<()> {
    let pooler = PgBouncer::start(server, mode, &[("ignore_startup_parameters", "extra_float_digits")])?;
    let urls = world.databases.urls.iter().map(|url| pooler.url(super::databases::name(url))).collect();
    let started = world.restart_with(urls).await;
    if mode == PoolMode::Session {
        started?;
        commit(world, &Program::transfer(1)).await?;
    } else {
        let refusal = started.err().context("it has started")?.to_string();
        ensure!(refusal.contains("session mode"), "{refusal}");
    }
    world.restart().await
}

/// The server answers with success and a warning then. The standby may never get the branch.
async fn cancelled_wait(world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
    let (before, pool) = (world.databases.settled().await?, PgPool::connect(&server.superuser_url()).await?);
    let cancel = async |login: &str| {
        let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = $1";
        sqlx::query(cancel).bind(login).execute(&pool).await.expect("the server runs").rows_affected()
    };
    server.set("synchronous_standby_names", "missing")?;
    // The setting takes effect a moment after the server has read it.
    let writes = async {
        loop {
            sqlx::query("SELECT pg_logical_emit_message(true, '', '')").execute(&pool).await.ok();
        }
    };
    tokio::select! {
        () = writes => {}
        () = eventually("a wait for the standby", async || (cancel("postgres").await > 0).then_some(())) => {}
    }
    let (login, mut cancelled) = (world.login.name.clone(), 0);
    let cancelling = async {
        loop {
            cancelled += cancel(&login).await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let transfer = Program { timeout: SHORT * 3, ..Program::transfer(1) };
    let answer = tokio::select! {
        () = cancelling => unreachable!("it has no end"),
        run = world.run(&transfer, &[]) => run?.answer,
    };
    server.set("synchronous_standby_names", "")?;
    ensure!(cancelled > 0 && answer != Answer::Committed, "{answer:?} after {cancelled} cancelled waits");
    world.expect(&before).await?;
    world.until_committed(1).await
}

/// The former primary is a standby after its restart. Connections stay with it when the address has moved on.
async fn switchover(world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
    let standby = server.standby("former")?;
    let to_the_standby = |world: &World| {
        world.tap.divert(Link::Database, Some(standby.port()));
        world.tap.close(Link::Database);
    };
    let (expected, held) = world.run_until(&Program::transfer(1), COMMIT).await?;
    to_the_standby(world);
    drop(held);
    let (began, connections) = (Instant::now(), world.tap.connections(Link::Database));
    let has_tried = || world.tap.connections(Link::Database) > connections && began.elapsed() > SHORT;
    eventually("a connection to the standby", async || has_tried().then_some(())).await;
    world.tap.divert(Link::Database, None);
    let answer = world.answer().await?;
    ensure!(!matches!(answer, Answer::Failed(_)), "{answer:?}");
    world.expect(&expected).await?;

    // The same for the connections that work.
    to_the_standby(world);
    let answer = world.run(&Program { timeout: SHORT, ..Program::transfer(2) }, &[]).await?.answer;
    ensure!(matches!(answer, Answer::Failed(_)), "{answer:?}");
    world.tap.divert(Link::Database, None);
    world.until_committed(2).await
}

/// The databases fail over to a standby that has one transfer and lacks the next. The log stays where it is.
async fn lossy_failover(world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
    let standby = server.standby("behind")?;
    commit(world, &Program::transfer(1)).await?;
    let position = server.wal_position()?;
    eventually("the standby catching up", async || (standby.wal_position().ok()? >= position).then_some(()))
        .await;
    standby.detach()?;
    ensure!(world.heuristics().await? == 0, "there are heuristic outcomes already");
    commit(world, &Program::transfer(2)).await?;
    standby.promote()?;
    // It passes the position of the lost commit.
    standby.psql("postgres", "CREATE TABLE filler AS SELECT generate_series(1, 20000)")?;
    world.tap.divert(Link::Database, Some(standby.port()));
    world.tap.close(Link::Database);
    let reported =
        eventually("a report", async || world.heuristics().await.ok().filter(|count| *count > 0)).await;
    ensure!(reported == 1, "{reported} transactions are reported, and one is lost");
    world.tap.divert(Link::Database, None);
    world.restart().await
}
