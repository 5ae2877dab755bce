//! The code of the child processes: a coordinator, a bank, or a service with both banks' databases and an embedded
//! coordinator. An observer that kills or stops the process at a
//! chosen step.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use pactum::participant::{SessionState, SessionStatus};
use pactum::{BoxError, Context, Pactum, Participant, PostgresResource};
use pactum_coordinator::{Coordinator, Listeners, open_log};
use pactum_process::{Signal, go_on, halt};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::bank::{self, Entry};
use crate::{cluster, http_bank};

/// The parent writes this to continue a process that has stopped itself.
pub(crate) const GO_ON: &str = "g";

/// The arguments of a child.
#[derive(Debug, Default)]
struct Arguments {
    role: String,
    listen: String,
    log: String,
    name: String,
    database: String,
    coordinator: String,
    markers: bool,
    trap: Option<Trap>,
}

/// The step at which the process kills or stops itself.
#[derive(Clone, Debug)]
struct Trap {
    step: String,
    nth: u32,
    signal: Signal,
    passed: Arc<AtomicU32>,
}

impl Trap {
    fn new(text: &str, signal: Signal) -> anyhow::Result<Self> {
        let (step, nth) = text.split_once(':').context("STEP:N is needed")?;
        Ok(Self { step: step.to_owned(), nth: nth.parse()?, signal, passed: Arc::default() })
    }

    /// Must be called at each step. Does not return if the process kills itself here.
    fn spring(&self, step: &str) {
        if step == self.step && self.passed.fetch_add(1, Ordering::SeqCst) + 1 == self.nth {
            halt(self.signal);
        }
    }
}

/// Runs the role that the arguments name, until standard input ends.
///
/// # Errors
/// The arguments are invalid, or the role cannot start.
pub fn run(arguments: impl Iterator<Item = String>) -> anyhow::Result<()> {
    let arguments = parse(arguments)?;
    let filter = tracing_subscriber::EnvFilter::new("info,sqlx=warn");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
    std::thread::spawn(|| {
        // The only order is [`GO_ON`].
        std::io::stdin().lines().map_while(Result::ok).for_each(|_order| go_on());
        std::process::exit(0); // the parent is gone
    });
    tokio::runtime::Runtime::new()?.block_on(async {
        match arguments.role.as_str() {
            "coordinator" => coordinator(arguments).await,
            "bank" => serve_bank(arguments).await,
            "http-bank" => serve_http_bank(arguments).await,
            "service" => service(arguments).await,
            other => bail!("unknown role {other:?}"),
        }
    })
}

fn parse(mut given: impl Iterator<Item = String>) -> anyhow::Result<Arguments> {
    let mut arguments =
        Arguments { role: given.next().context("the role is missing")?, ..Arguments::default() };
    while let Some(name) = given.next() {
        if name == "--markers" {
            arguments.markers = true;
            continue;
        }
        let value = given.next().with_context(|| format!("{name} needs a value"))?;
        match name.as_str() {
            "--listen" => arguments.listen = value,
            "--log" => arguments.log = value,
            "--name" => arguments.name = value,
            "--database" => arguments.database = value,
            "--coordinator" => arguments.coordinator = value,
            "--kill-at" => arguments.trap = Some(Trap::new(&value, Signal::KILL)?),
            "--pause-at" => arguments.trap = Some(Trap::new(&value, Signal::STOP)?),
            other => bail!("unknown argument {other:?}"),
        }
    }
    Ok(arguments)
}

async fn coordinator(arguments: Arguments) -> anyhow::Result<()> {
    let mut config = cluster::config();
    config.listen = arguments.listen.parse()?;
    config.finished_bound = Duration::from_secs(5);
    if let Some(trap) = arguments.trap {
        config.observer = pactum_coordinator::observe::Observer::new(move |step| trap.spring(step.name()));
    }
    let log = open_log(&arguments.log).await?;
    let listeners = Listeners::bind(&config).await?;
    let coordinator = Coordinator::start(listeners, log, config)?;
    coordinator.ready().await;
    ready(coordinator.public_addr());
    Err(coordinator.failed().await.into())
}

async fn serve_bank(arguments: Arguments) -> anyhow::Result<()> {
    let resource = bank::resource(&arguments.name, &arguments.database, arguments.markers).await;
    let coordinators: Vec<String> = arguments.coordinator.split(',').map(Into::into).collect();
    let mut builder = Participant::builder_strict(coordinators).resource(resource.clone());
    if let Some(trap) = arguments.trap {
        builder = builder.observer(pactum::observe::Observer::new(move |step| trap.spring(step.name())));
    }
    let listener = TcpListener::bind(&arguments.listen).await?;
    let participant = builder.start().await?;
    attached_everywhere(&participant).await;
    ready(listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept().await?;
        let resource = resource.clone();
        tokio::spawn(async move {
            answer(socket, Entry::parse, |context, entry| work(&resource, context, entry)).await;
        });
    }
}

/// A bank whose coordinator is in the variable that `pactum conformance` sets.
async fn serve_http_bank(arguments: Arguments) -> anyhow::Result<()> {
    let coordinator = std::env::var("PACTUM_COORDINATOR")?;
    let resource = bank::resource(&arguments.name, &arguments.database, arguments.markers).await;
    let participant = Participant::builder_strict([coordinator]).resource(resource.clone()).start().await?;
    let served = http_bank::serve(TcpListener::bind(&arguments.listen).await?, resource).await;
    participant.shutdown().await;
    served
}

/// Serves transfers from the first database to the second. A request is a line with the entry of the second; the answer
/// is a line `ok` or the error.
async fn service(arguments: Arguments) -> anyhow::Result<()> {
    let mut config = cluster::config();
    let mut observer = pactum::observe::Observer::default();
    if let Some(trap) = arguments.trap {
        let same = trap.clone();
        config.observer = pactum_coordinator::observe::Observer::new(move |step| trap.spring(step.name()));
        observer = pactum::observe::Observer::new(move |step| same.spring(step.name()));
    }
    let pactum = Pactum::embedded_strict_with(&*arguments.log).config(config).start().await?;
    let mut banks = Vec::new();
    for (name, url) in ["bank-a", "bank-b"].into_iter().zip(arguments.database.split(',')) {
        banks.push(bank::resource(name, url, false).await);
    }
    let Ok([from, to]) = <[PostgresResource; 2]>::try_from(banks) else {
        return Err(anyhow!("two databases are needed"));
    };
    let builder = pactum.participant().resource(from.clone()).resource(to.clone());
    let participant = builder.observer(observer).start().await?;
    participant.attached().await;
    let listener = TcpListener::bind(&arguments.listen).await?;
    ready(listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept().await?;
        let mut socket = BufReader::new(socket);
        let mut line = String::new();
        socket.read_line(&mut line).await?;
        let entry = Entry::parse(line.trim_end()).context("the request is malformed")?;
        let debit = Entry::new(&entry.key, &entry.account, -entry.amount);
        let moved = pactum.atomic(async |tx: Context| -> Result<_, BoxError> {
            bank::apply(&mut *from.begin(&tx).await?, &debit).await?;
            bank::apply(&mut *to.begin(&tx).await?, &entry).await?;
            Ok(())
        });
        let answer = moved.await.map_or_else(|error| error.to_string().replace('\n', " "), |()| "ok".into());
        socket.write_all(format!("{answer}\n").as_bytes()).await?;
    }
}

/// Waits for a session, and for a limited time for one with each coordinator, since some may be down or stopped.
pub(crate) async fn attached_everywhere(participant: &Participant) {
    participant.attached().await;
    let all = async {
        let up = |status: &SessionStatus| matches!(status.state, SessionState::Attached { .. });
        while !participant.sessions().iter().all(up) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    drop(tokio::time::timeout(Duration::from_secs(5), all).await);
}

/// Reports to the parent. Standard output is for nothing else.
fn ready(address: SocketAddr) {
    #[expect(clippy::print_stdout, reason = "the parent reads it")]
    {
        println!("ready {address}");
    }
}

/// A bank's own protocol. A request is a line `CONTEXT WORK`. The answer is a line `ENLISTED ok` or `ENLISTED ERROR`,
/// where `ENLISTED` is the header or `-`.
pub(crate) async fn answer<W, F: Future<Output = anyhow::Result<()>>>(
    socket: TcpStream,
    parse: impl Fn(&str) -> Option<W>,
    work: impl Fn(Context, W) -> F,
) {
    let (reader, mut writer) = socket.into_split();
    let mut lines = BufReader::new(reader).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let parsed = line.split_once(' ').map(|(header, rest)| (Context::parse(header), parse(rest)));
        let answer = if let Some((Ok(context), Some(asked))) = parsed {
            let result = work(context.clone(), asked).await;
            let enlisted: Vec<String> = context.enlisted().iter().map(name_branch).collect();
            let enlisted = if enlisted.is_empty() { "-".into() } else { enlisted.join(",") };
            let result =
                result.map_or_else(|error| format!("{error:#}").replace('\n', " "), |()| "ok".into());
            format!("{enlisted} {result}\n")
        } else {
            "- the request is malformed\n".into()
        };
        if writer.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}

async fn work(resource: &PostgresResource, context: Context, entry: Entry) -> anyhow::Result<()> {
    let mut branch = resource.begin(&context).await?;
    bank::apply(&mut branch, &entry).await?;
    Ok(branch.enlist().await?)
}

/// The branch as in the header `pactum-enlisted`.
pub(crate) fn name_branch(branch: &pactum::Branch) -> String {
    let (instance, marker) = (branch.instance.as_uuid().simple(), u8::from(branch.marker));
    format!("{}:{}:{instance}:{marker}", branch.id, branch.resource)
}

/// Parses the text that [`name_branch`] returns.
pub(crate) fn read_branch(text: &str) -> Option<pactum::Branch> {
    let mut parts = text.split(':');
    let mut next = || parts.next();
    let branch = pactum::Branch {
        id: next()?.parse().ok()?,
        resource: next()?.parse().ok()?,
        instance: next()?.parse().ok()?,
        marker: next()? == "1",
    };
    parts.next().is_none().then_some(branch)
}
