//! Throw-away message brokers.

use std::io::Read as _;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use pactum_process::Port;

use crate::binaries::in_path;
use crate::daemon::{Daemon, command, copy_directory, run};
use crate::error::ServerError;

/// A NATS server with JetStream, or a Kafka broker, on a loopback port. It is gone when this is dropped.
#[derive(Debug)]
pub struct Broker {
    daemon: Daemon,
    program: PathBuf,
    arguments: Vec<String>,
    /// Whether it speaks first on a new connection.
    greets: bool,
    /// That of Kafka's controller, or of the routes of NATS.
    _second_port: Option<Port>,
}

impl Broker {
    /// Starts `nats-server`, without streams.
    ///
    /// # Errors
    /// It is not installed, or does not start.
    pub fn nats() -> Result<Self, ServerError> {
        Self::nats_with(&[], None)
    }

    /// Starts a cluster of such servers. They elect a leader a moment later.
    ///
    /// # Errors
    /// As [`nats`](Self::nats).
    pub fn nats_cluster(servers: usize) -> Result<Vec<Self>, ServerError> {
        let ports = (0..servers).map(|_| Port::reserve()).collect::<Result<Vec<_>, _>>();
        let ports = ports.map_err(ServerError::io("cannot reserve a port"))?;
        let route = |port: &Port| format!("nats://{}", port.address());
        let routes = ports.iter().map(route).collect::<Vec<_>>().join(",");
        let start = |(number, port)| {
            let (name, own) = (format!("server-{number}"), route(&port));
            Self::nats_with(
                &["-n", &name, "-cluster_name", "test", "-cluster", &own, "-routes", &routes],
                Some(port),
            )
        };
        ports.into_iter().enumerate().map(start).collect()
    }

    fn nats_with(more: &[&str], routes: Option<Port>) -> Result<Self, ServerError> {
        let places = in_path().into_iter().chain(["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from));
        let program = places.map(|place| place.join("nats-server")).find(|program| program.is_file());
        let missing =
            || ServerError::io("there is no nats-server: install it")(std::io::ErrorKind::NotFound.into());
        let (program, mut daemon) = (program.ok_or_else(missing)?, Daemon::prepare()?);
        daemon.stays_root_for(&program);
        let (port, directory) = (daemon.port().to_string(), daemon.directory().display().to_string());
        let arguments = ["-js", "-a", "127.0.0.1", "-p", &port, "-sd", &directory];
        let arguments = arguments.iter().chain(more).map(ToString::to_string).collect();
        Self { daemon, program, arguments, greets: true, _second_port: routes }.started()
    }

    /// Starts Kafka from a directory with its jars. Topics are made at their first use, with four partitions.
    ///
    /// # Errors
    /// Java is not installed, or Kafka does not start.
    pub fn kafka(jars: &Path) -> Result<Self, ServerError> {
        let daemon = Daemon::prepare()?;
        let controller = Port::reserve().map_err(ServerError::io("cannot reserve a port"))?;
        // The server's account may not be able to read the originals.
        copy_directory(jars, &daemon.directory().join("jars"))?;
        let (port, directory, other) = (daemon.port(), daemon.directory().display(), controller.address());
        let settings = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{other}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://{other}\ncontroller.listener.names=CONTROLLER\n\
             log.dirs={directory}/data\nnum.partitions=4\noffsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n"
        );
        let (settings, jars) = (daemon.write("kafka.properties", &settings)?, format!("{directory}/jars/*"));
        let mut format = command(Path::new("java"));
        format.args([
            "-cp",
            &jars,
            "kafka.tools.StorageTool",
            "format",
            "-t",
            "cGFjdHVtLXRlc3QtMDAwMQ",
            "-c",
        ]);
        daemon.account().inspect(|account| account.apply(&mut format));
        run("java", format.arg(&settings).current_dir(daemon.directory()))?;
        let arguments =
            ["-Xmx1g", "-cp", &jars, "kafka.Kafka", &settings.display().to_string()].map(String::from).into();
        Self { daemon, program: "java".into(), arguments, greets: false, _second_port: Some(controller) }
            .started()
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.daemon.port())
    }

    /// Kills it at once. Its port stays reserved.
    ///
    /// # Errors
    /// It cannot be killed.
    pub fn kill(&mut self) -> Result<(), ServerError> {
        self.daemon.kill()
    }

    /// Starts it again, with the same port and data.
    ///
    /// # Errors
    /// It does not start.
    pub fn restart(&mut self) -> Result<(), ServerError> {
        self.kill()?;
        let (port, greets) = (self.daemon.port(), self.greets);
        let mut command = Command::new(&self.program);
        command.args(&self.arguments);
        self.daemon.start(command, |_| {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port))
                .is_ok_and(|mut it| !greets || it.read_exact(&mut [0]).is_ok())
        })
    }

    fn started(mut self) -> Result<Self, ServerError> {
        self.restart().map(|()| self)
    }
}
