//! `pactum gateway`: reads its settings, binds its addresses, and runs the crate `pactum-gateway`.

mod databases;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use futures::future::OptionFuture;
use pactum::embedded::{Credentials, EmbeddedError};
use pactum::{Pactum, Tls};
use pactum_coordinator::config::{DEFAULT_ORIGIN, Setting};
use pactum_coordinator::{Config, Coordinator};
use pactum_gateway::{ClientTls, Gateway, Listener, Options};
use pactum_proto::error::ErrorCode;
use serde::Serialize;
use tokio::net::{TcpListener, UnixListener, UnixStream};

use self::databases::{Databases, Ports};
use super::serve::key_value;
use crate::address;
use crate::config::Sources;
use crate::config::gateway::{Named, Settings, shown};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::global::Global;
use crate::otlp::Otlp;
use crate::output::Output;
use crate::server::{self, Running, Started};
use crate::service::{Signals, write_ready_file};

const PORT: u16 = 7602;
const MONITOR_PORT: u16 = 7603;

/// Arguments of `pactum gateway`.
#[derive(Debug, Args)]
#[command(
    after_help = "A client connects to the gateway instead of its database, with its own login. Inside a transaction it \
                  runs SELECT pactum.begin() or SELECT pactum.join(…). The COMMIT of a joined transaction means \"prepared\".\n\
                  Settings come from defaults < --config FILE < PACTUM_* variables < flags, as for `pactum serve`.\n\
                  The first interrupt drains and stops; the second one stops at once."
)]
pub(crate) struct GatewayCommand {
    /// A database: the name that clients use, and a login with which the gateway ends branches. MySQL and MariaDB need a port for
    /// their clients: `mysql://…?listen=7604`. May be repeated
    #[arg(long, value_name = "NAME=URL")]
    database: Vec<String>,
    /// File with a line NAME=URL for each database; this keeps passwords out of the command line, and lets them change
    #[arg(long, value_name = "FILE")]
    database_file: Option<String>,
    /// A coordinator that runs elsewhere: `http://host:7600`. May be repeated
    #[arg(long, value_name = "URL", conflicts_with_all = ["log", "log_file"])]
    coordinator: Vec<String>,
    /// Run a coordinator inside, with this decision log. It may be in one of the databases
    #[arg(long, value_name = "URL")]
    log: Vec<String>,
    /// File that contains the log's URL
    #[arg(long, env = "PACTUM_LOG_FILE", value_name = "FILE", conflicts_with = "log")]
    log_file: Option<PathBuf>,
    #[arg(long, value_name = "ADDRESS", help = "Address for clients [default: 127.0.0.1:7602]")]
    listen: Option<String>,
    /// Certificate for clients, in PEM. They must then use TLS. It is read again when it changes
    #[arg(long, value_name = "FILE")]
    listen_cert: Option<String>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    listen_key: Option<String>,
    /// With --log: address of the coordinator, for gateways on other machines and for services with an SDK
    #[arg(long, value_name = "ADDRESS")]
    peer_listen: Option<String>,
    /// Directory for a Unix socket for clients. Without --listen there is no other address then
    #[arg(long, value_name = "DIRECTORY")]
    socket: Option<String>,
    #[arg(
        long,
        value_name = "ADDRESS",
        help = "Address for health checks and metrics [default: 127.0.0.1:7603]"
    )]
    monitor_listen: Option<String>,
    #[arg(
        long,
        value_name = "ADDRESS",
        help = "With --log: address for operators [default: 127.0.0.1:7601]"
    )]
    admin_listen: Option<String>,
    /// Role as which all branches are prepared, if clients have other logins than the gateway
    #[arg(long, value_name = "ROLE")]
    branch_owner: Option<String>,
    /// A server that is gone for good, by its system identifier. Its unfinished branches end as hazard. May be repeated
    #[arg(long, value_name = "NUMBER")]
    replaces: Vec<String>,
    /// Allow connections without TLS at an address other than loopback, or beside --listen-cert
    #[arg(long)]
    unsafe_plaintext: bool,
    /// Let clients in without a password if the database trusts the gateway's address
    #[arg(long)]
    unsafe_trust: bool,
    /// A TOML file with settings
    #[arg(long, env = "PACTUM_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Any other setting
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    others: Vec<(String, String)>,
    /// File to which the bound addresses are written as JSON, once ready
    #[arg(long, env = "PACTUM_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
    #[command(flatten)]
    otlp: Otlp,
}

/// Where a gateway listens. A ready file contains this.
#[derive(Debug, Default, Serialize)]
struct Addresses {
    clients: Option<SocketAddr>,
    socket: Option<PathBuf>,
    /// The address of each MySQL or MariaDB database.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    mysql: BTreeMap<String, SocketAddr>,
    monitor: String,
    admin: Option<String>,
    peers: Option<String>,
}

impl GatewayCommand {
    /// Serves until it is asked to stop.
    pub(crate) async fn run(mut self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let (started, ready_file) = (Started::now(), self.ready_file.take());
        let spans = self.otlp.start_or_warn();
        let sources = self.sources();
        let credentials = sources.log_credentials();
        let (mut config, settings) = sources.read_all()?;
        config.tracer = spans.tracer();
        let mut databases = Databases::read(&settings)?;
        let named = databases.named();
        let tls = check(&config, &settings)?;
        let (mut addresses, listeners, monitor) = bind(&config, &settings).await?;
        let ports = Ports {
            address: addresses.clients.map_or(Ipv4Addr::LOCALHOST.into(), |it| it.ip()),
            tls: tls.clone(),
        };
        addresses.mysql = databases.bind(&ports).await?;
        server::allow_many_files();
        make_room_for_databases(&mut config);
        show_to_operators(&mut config, &settings, &named, &addresses);

        // Other gateways may use the coordinator inside before this gateway is ready, so handle signals from here on.
        let mut signals = Signals::listen_as_server()?;
        let starting = Box::pin(coordinator(global, &mut config, &settings, credentials, &mut addresses));
        let Some((pactum, served)) = signals.unless_stopped(starting).await.transpose()? else {
            return Ok(Exit::Ok);
        };

        let mut options = Options::default();
        (options.timeout, options.drain) = (config.timeout_default, config.drain);
        (options.connections_max, options.unsafe_trust) = (config.connections_max, settings.unsafe_trust);
        let gateway = match Gateway::start(pactum.clone(), databases.all(), options).await {
            Ok(gateway) => gateway,
            Err(error) => {
                pactum.shutdown().await;
                return Err(Failure::failed("the gateway could not start").because(&error));
            }
        };
        for listener in listeners {
            match (&listener, &tls) {
                (Listener::Tcp(_), Some(tls)) => gateway.listen_with_tls(listener, tls.clone()),
                _ => gateway.listen(listener),
            }
        }
        databases.listen(&gateway, &ports);
        gateway.monitor(monitor);
        show(output, &addresses, &named, &gateway, started)?;
        write_ready_file(ready_file.as_deref(), &addresses).await?;
        let status = async || match &gateway.not_ready()[..] {
            [] => String::from("ready"),
            reasons => format!("not ready: {}", reasons.join("; ")),
        };
        tokio::select! {
            () = signals.serve(status) => {}
            Some(error) = OptionFuture::from(served.as_ref().map(Coordinator::failed)) => {
                return Err(Failure::failed("the coordinator failed").because(&error));
            }
            never = databases.follow(&gateway, &ports) => match never {},
        }
        let stopping = async {
            gateway.stop().await;
            let Some(coordinator) = served else { return Ok(()) };
            coordinator.stop().await.context("the coordinator did not stop cleanly")
        };
        let stopped = signals.stop(output, stopping).await;
        spans.stop().await;
        stopped
    }

    fn sources(self) -> Sources {
        let (mut flags, mut options) = (self.others, BTreeMap::new());
        let set = |is_set: bool| is_set.then(|| String::from("true"));
        for (key, option, value) in [
            ("gateway.databases", "database", address::one_text(&self.database)),
            ("gateway.database_file", "database-file", self.database_file),
            ("gateway.coordinators", "coordinator", address::one_text(&self.coordinator)),
            ("gateway.listen_cert", "listen-cert", self.listen_cert),
            ("gateway.listen_key", "listen-key", self.listen_key),
            ("gateway.peer_listen", "peer-listen", self.peer_listen),
            ("gateway.socket", "socket", self.socket),
            ("gateway.monitor_listen", "monitor-listen", self.monitor_listen),
            ("gateway.branch_owner", "branch-owner", self.branch_owner),
            ("gateway.replaces", "replaces", address::one_text(&self.replaces)),
            ("gateway.unsafe_trust", "unsafe-trust", set(self.unsafe_trust)),
            ("log", "log", address::one_text(&self.log)),
            ("listen", "listen", self.listen),
            ("admin_listen", "admin-listen", self.admin_listen),
            ("unsafe_plaintext", "unsafe-plaintext", set(self.unsafe_plaintext)),
        ] {
            if let Some(value) = value {
                options.insert(key.to_owned(), format!("option --{option}"));
                flags.push((key.to_owned(), value));
            }
        }
        Sources {
            file: self.config,
            environment: Sources::environment(),
            log_file: self.log_file,
            flags,
            options,
        }
    }
}

/// Each database of each gateway is a participant of the coordinator inside. So their limits are that of its connections, unless
/// they were set.
fn make_room_for_databases(config: &mut Config) {
    let room = Config::default().connections_max;
    for (key, limit) in [
        ("participants_max", &mut config.participants_max),
        ("identity_streams_max", &mut config.identity_streams_max),
        ("identity_connections_max", &mut config.identity_connections_max),
    ] {
        if !config.origins.contains_key(key) {
            *limit = room;
        }
    }
}

/// Lets `config show --running` and `doctor` see the gateway around the coordinator.
fn show_to_operators(config: &mut Config, settings: &Settings, named: &[Named], addresses: &Addresses) {
    let mut all = settings.shown.clone();
    for (key, value, origin) in [
        (
            "listen",
            addresses.clients.map_or_default(|it| it.to_string()),
            config.origins.get("listen").map_or(DEFAULT_ORIGIN, String::as_str),
        ),
        ("gateway.databases", shown(named), "gateway.database_file"),
        ("gateway.monitor_listen", addresses.monitor.replace("http://", ""), DEFAULT_ORIGIN),
    ] {
        let origin = all.get(key).map_or(origin, |given| &given.origin).to_owned();
        all.insert(key.to_owned(), Setting { key: key.to_owned(), value, origin });
    }
    for setting in all.into_values() {
        config.show(setting);
    }
}

/// The checks of a start that need no address and no server, for `config check`. The databases may come later, as options.
pub(super) fn check_settings(config: &Config, settings: &Settings) -> Result<(), Failure> {
    if !settings.databases.is_empty() || settings.database_file.is_some() {
        Databases::read(settings)?;
    }
    check(config, settings).map(drop)
}

fn check(config: &Config, settings: &Settings) -> Result<Option<ClientTls>, Failure> {
    check_coordinator(config, settings)?;
    let tls = client_tls(config, settings)?;
    let listen = address_for_clients(config);
    if !listen.ip().to_canonical().is_loopback() && tls.is_none() && !config.unsafe_plaintext {
        return Err(Failure::usage(format!("{listen} is not a loopback address, and clients of the gateway have no TLS"))
            .code(ErrorCode::UnsafeAddress)
            .next("give --listen-cert and --listen-key, or --unsafe-plaintext on a network that nobody else can read"));
    }
    settings.peer_listen.map(|listen| check_peers(config, listen)).transpose()?;
    Ok(tls)
}

fn address_for_clients(config: &Config) -> SocketAddr {
    if config.origins.contains_key("listen") { config.listen } else { (Ipv4Addr::LOCALHOST, PORT).into() }
}

fn check_peers(config: &Config, listen: SocketAddr) -> Result<(), Failure> {
    if config.check_address(listen).is_err() {
        return Err(Failure::usage(format!(
            "--peer-listen {listen} is not a loopback address, and has no TLS with client certificates"
        ))
        .code(ErrorCode::UnsafeAddress)
        .next("set tls.certificate, tls.key and tls.client_ca, as docs/gateway/gateways.md shows"));
    }
    if listen.ip().is_unspecified() && config.advertise.is_none() {
        return Err(Failure::usage("the other gateways could not find this one")
            .next("give --set advertise=HOST:PORT"));
    }
    Ok(())
}

fn check_coordinator(config: &Config, settings: &Settings) -> Result<(), Failure> {
    let next = "give --log postgres://user@host/database for a coordinator inside, or --coordinator http://host:7600";
    match (&config.log, &settings.coordinators[..]) {
        (None, []) => Err(Failure::usage("the gateway has no coordinator").next(next)),
        (Some(_), [_, ..]) => Err(Failure::usage("both a log and a coordinator are configured").next(next)),
        // The address for clients is not the coordinator's.
        (Some(_), []) => {
            server::check(&Config { listen: Config::default().listen, ..config.clone() }).map(drop)
        }
        (None, [_, ..]) if settings.peer_listen.is_some() => Err(Failure::usage("--peer-listen needs --log")
            .next("leave it out: gateways with --coordinator work together already")),
        (None, [_, ..]) => Ok(()),
    }
}

fn client_tls(config: &Config, settings: &Settings) -> Result<Option<ClientTls>, Failure> {
    let files = match (settings.listen_cert.clone(), settings.listen_key.clone()) {
        (Some(certificate), Some(key)) => {
            pactum_coordinator::config::Tls { certificate, key, client_ca: None }
        }
        (None, None) => return Ok(None),
        _ => return Err(Failure::usage("TLS for clients needs both --listen-cert and --listen-key")),
    };
    let current = pactum_coordinator::follow_certificate(files)
        .map_err(|error| Failure::usage("the certificate for clients cannot be used").because(&error))?;
    let tls = ClientTls::new(current);
    Ok(Some(if config.unsafe_plaintext { tls.optional() } else { tls }))
}

/// Binds before anything is started, so that nothing was touched if a port is in use.
async fn bind(
    config: &Config,
    settings: &Settings,
) -> Result<(Addresses, Vec<Listener>, TcpListener), Failure> {
    let (mut addresses, mut listeners) = (Addresses::default(), Vec::new());
    let mut listen = address_for_clients(config);
    if config.origins.contains_key("listen") || settings.socket.is_none() {
        let listener = bind_tcp("--listen", listen).await?;
        listen = listener.local_addr().context("the address for clients is not known")?;
        addresses.clients = Some(listen);
        listeners.push(Listener::Tcp(listener));
    }
    if let Some(directory) = &settings.socket {
        let path = directory.join(format!(".s.PGSQL.{}", listen.port()));
        listeners.push(Listener::Unix(bind_socket(&path).await?));
        addresses.socket = Some(path);
    }
    let monitor = settings.monitor_listen.unwrap_or((Ipv4Addr::LOCALHOST, MONITOR_PORT).into());
    let monitor = bind_tcp("--monitor-listen", monitor).await?;
    addresses.monitor =
        format!("http://{}", monitor.local_addr().context("the address for metrics is not known")?);
    Ok((addresses, listeners, monitor))
}

pub(super) async fn bind_tcp(option: &str, address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|error| not_bound(option, address, &error))
}

fn not_bound(option: &str, address: SocketAddr, error: &std::io::Error) -> Failure {
    let failure = Failure::failed(format!("cannot listen on {address}")).because(error);
    let is_used = error.kind() == std::io::ErrorKind::AddrInUse;
    if is_used { failure.code(ErrorCode::AddressInUse) } else { failure }
        .next(format!("choose another address with {option}"))
}

/// Replaces the socket that an ended gateway has left. Everyone who may enter the directory can connect, as at PostgreSQL.
async fn bind_socket(path: &Path) -> Result<UnixListener, Failure> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket
        && UnixStream::connect(path).await.is_err_and(|it| it.kind() == std::io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path).ok();
    }
    let everyone = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    let bound = UnixListener::bind(path)
        .and_then(|listener| std::fs::set_permissions(path, everyone).map(|()| listener));
    bound.context(format!("cannot listen on {}", path.display()))
}

/// Starts the gateway's coordinator, or connects to one that runs elsewhere. If it also serves other gateways, returns
/// it beside the connection.
async fn coordinator(
    global: &Global,
    config: &mut Config,
    settings: &Settings,
    credentials: Option<Credentials>,
    addresses: &mut Addresses,
) -> Result<(Pactum, Option<Coordinator>), Failure> {
    if let Some(listen) = settings.peer_listen {
        let (served, url) = serve(Config { listen, ..config.clone() }, credentials).await?;
        addresses.admin = Some(served.admin_url());
        Ok((connect(global, std::slice::from_ref(addresses.peers.insert(url)))?, Some(served)))
    } else if settings.coordinators.is_empty() {
        Ok((embed(config, credentials, addresses).await?, None))
    } else {
        Ok((connect(global, &settings.coordinators)?, None))
    }
}

async fn embed(
    config: &mut Config,
    credentials: Option<Credentials>,
    addresses: &mut Addresses,
) -> Result<Pactum, Failure> {
    config.listen = Config::default().listen;
    let (log, mut admin) = (server::check(config)?.clone(), config.admin_listen);
    if admin.port() == 0 {
        // The SDK does not tell which port it got.
        admin = bind_tcp("--admin-listen", admin).await?.local_addr().context("no port is free")?;
    }
    addresses.admin = Some(format!("{}://{admin}", if config.tls.is_some() { "https" } else { "http" }));
    let embedded = Pactum::embedded_strict_with(log.reveal()).config(config.clone()).admin(admin);
    match credentials.into_iter().fold(embedded, pactum::embedded::Embedded::credentials).start().await {
        Ok(pactum) => Ok(pactum),
        Err(EmbeddedError::Log(error)) => Err(server::open_failure(&log, &error)),
        Err(EmbeddedError::Admin { address, source }) => Err(not_bound("--admin-listen", address, &source)),
        Err(error) => Err(Failure::failed("the coordinator could not start").because(&error)),
    }
}

/// Starts a coordinator as `pactum serve` does, and returns its URL. The gateway uses that like the others, so it is not ready if
/// their settings for TLS or identities would fail.
async fn serve(config: Config, credentials: Option<Credentials>) -> Result<(Coordinator, String), Failure> {
    let scheme = if config.tls.is_some() { "https" } else { "http" };
    let advertised = config.advertise.as_ref().map(|address| format!("{scheme}://{address}"));
    let coordinator = Running::start_with(config, credentials).await?.into_coordinator();
    let url = advertised.unwrap_or_else(|| coordinator.public_url());
    Ok((coordinator, url))
}

/// Does not wait for a coordinator: ordinary statements need none.
pub(super) fn connect(global: &Global, coordinators: &[String]) -> Result<Pactum, Failure> {
    let mut builder = Pactum::builder_strict(coordinators);
    if global.tls_ca.is_some() || global.tls_cert.is_some() || global.token_file.is_some() {
        let mut tls = global.tls_ca.as_ref().map_or_default(Tls::file);
        if let (Some(certificate), Some(key)) = (&global.tls_cert, &global.tls_key) {
            tls = tls.identity_files(certificate, key);
        }
        builder = builder.tls(global.token_file.iter().fold(tls, Tls::token_file));
    }
    builder.connect_lazy().map_err(|error| Failure::usage("the coordinator cannot be used").because(&error))
}

fn show(
    output: &Output,
    addresses: &Addresses,
    databases: &[Named],
    gateway: &Gateway,
    started: Started,
) -> Result<(), Failure> {
    if !output.for_people() {
        return output.line(addresses);
    }
    let lines = [
        ("clients", addresses.clients.map(|address| format!("postgres://{address}/NAME"))),
        ("clients", addresses.socket.as_ref().map(|path| path.display().to_string())),
        ("health, metrics", Some(addresses.monitor.clone())),
        ("other gateways", addresses.peers.clone()),
        ("operators", addresses.admin.clone()),
    ];
    for (what, address) in lines.into_iter().filter_map(|(what, address)| Some((what, address?))) {
        output.text(format_args!("{what:<16} {address}"))?;
    }
    for (name, address) in &addresses.mysql {
        output.text(format_args!("{:<16} mysql://{address} for {name}", "clients"))?;
    }
    for (name, url) in databases {
        output.text(format_args!("{:<16} {name} = {url}", "database"))?;
    }
    match &gateway.not_ready()[..] {
        [] => {
            for problem in gateway.problems() {
                output.text(format_args!("{:<16} {problem}", "problem"))?;
            }
            output.text(format_args!("ready in {}", started.elapsed()))
        }
        reasons => output.text(format_args!("serving, but not ready: {}", reasons.join("; "))),
    }
}
