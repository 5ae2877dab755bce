//! The systemd unit. The test does what systemd does with it: it hands over the credential, runs the command as an
//! unprivileged user, and reads what the process reports.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::process::Signal;

use crate::deployment::installed::Root;
use crate::deployment::{hand_over, open_directory, unprivileged};
use crate::support::{Folder, Run as _, Running, SOON, chmod, read, send, wait};

const UNIT: &str = "/usr/lib/systemd/system/pactum.service";

/// The running command of an installed unit.
pub(crate) struct Service {
    pub(crate) coordinator: Running,
    socket: UnixDatagram,
    _directory: Folder,
}

impl Service {
    /// Starts the command on free ports, and waits until it reports that it is ready.
    pub(crate) fn start(root: &Root, environment: &[(&str, String)]) -> Self {
        let unit = root.read(UNIT);
        let value = |key: &str| {
            let found = unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            found.unwrap_or_else(|| panic!("the unit has no {key}"))
        };
        assert_eq!(value("Type"), "notify");
        let directory = open_directory();
        let (name, file) = value("LoadCredential").split_once(':').unwrap();
        let credential = directory.path().join(name);
        std::fs::copy(root.path(file), &credential).unwrap();
        hand_over(&credential);
        let address = directory.path().join("notify");
        let socket = UnixDatagram::bind(&address).unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        chmod(&address, 0o777);

        let credentials = directory.path().to_str().unwrap();
        let mut words = value("ExecStart").split(' ').map(|word| {
            let word = word.replace("${CREDENTIALS_DIRECTORY}", credentials);
            // What is installed is below the root directory of the test.
            if word.starts_with(credentials) || !word.starts_with('/') {
                return word;
            }
            root.path(&word).to_str().unwrap().to_owned()
        });
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir("/").env_clear();
        command.env("NOTIFY_SOCKET", &address).env("WATCHDOG_USEC", "300000");
        command.envs([
            ("PACTUM_LISTEN", "127.0.0.1:0"),
            ("PACTUM_ADMIN_LISTEN", "127.0.0.1:0"),
            ("PACTUM_OUTPUT", "json"),
        ]);
        command.envs(environment.iter().map(|(name, value)| (name, value)));
        let coordinator = Running::start(unprivileged(&mut command));
        let service = Self { coordinator, socket, _directory: directory };
        service.wait_for("READY=1");
        service
    }

    /// Reads messages up to the first with this line, and returns that message.
    pub(crate) fn wait_for(&self, line: &str) -> String {
        let mut bytes = [0; 4096];
        loop {
            let length = self.socket.recv(&mut bytes).unwrap_or_else(|error| panic!("no {line}: {error}"));
            let message = String::from_utf8(bytes[..length].to_vec()).unwrap();
            if message.lines().any(|one| one == line) {
                return message;
            }
        }
    }
}

#[test]
#[ignore = "tests/full package"]
fn the_unit_is_valid() {
    let root = Root::installed();
    // The check also looks for the program.
    let program = root.path("/usr/bin/pactum");
    for name in ["pactum.service", "pactum-gateway.service", "pactum-relay@.service"] {
        let unit = root
            .read(&UNIT.replace("pactum.service", name))
            .replace("=/usr/bin/pactum", &format!("={}", program.display()));
        let file = root.path(name);
        std::fs::write(&file, unit).unwrap();
        let mut verify = Command::new("systemd-analyze");
        verify.args(["verify", "--man=no"]).arg(&file);
        // Unknown keys are only warnings.
        verify.run().exits(0).omits(name);
    }
}

#[test]
#[ignore = "tests/full package"]
fn the_service_reports_ready_alive_and_stopping() {
    let root = Root::installed();
    let state = root.path("/var/lib/pactum");
    std::fs::create_dir_all(&state).unwrap();
    chmod(&state, 0o777);
    let log = format!("sqlite:{}\n", state.join("log.db").display());
    std::fs::write(root.path("/etc/pactum/log-url"), log).unwrap();
    let mut service = Service::start(&root, &[]);
    for _ in 0..3 {
        let alive = service.wait_for("WATCHDOG=1");
        assert!(alive.contains("STATUS=ready, 0 transactions open\n"), "{alive}");
    }
    // A process that does nothing gives no sign of life.
    send(&service.coordinator.child, Signal::STOP);
    service.socket.set_nonblocking(true).unwrap();
    while service.socket.recv(&mut [0; 4096]).is_ok() {}
    service.socket.set_nonblocking(false).unwrap();
    service.socket.set_read_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
    assert!(service.socket.recv(&mut [0; 4096]).is_err(), "a stopped process was reported as alive");
    service.socket.set_read_timeout(Some(SOON)).unwrap();
    send(&service.coordinator.child, Signal::CONT);
    service.wait_for("WATCHDOG=1");

    send(&service.coordinator.child, Signal::TERM);
    service.wait_for("STOPPING=1");
    assert!(wait(&mut service.coordinator.child).success());
}

/// The unit cannot start without a log, and its command would say so too.
#[test]
#[ignore = "tests/full package"]
fn the_installed_settings_are_valid() {
    let root = Root::installed();
    let settings = root.path("/etc/pactum/pactum.toml");
    let program = root.path("/usr/bin/pactum");
    let check = ["config", "check", "--log", "sqlite:log.db", "--config", settings.to_str().unwrap()];
    Command::new(&program).args(check).env_clear().run().exits(0);
    // The settings in its comments are valid too, except that their files do not exist here.
    let text = std::fs::read_to_string(&settings).unwrap();
    let all: Vec<&str> = text.lines().map(|line| line.strip_prefix('#').unwrap_or(line)).collect();
    let set = all.iter().filter(|line| line.starts_with('[') || line.contains(" = "));
    let set = set.copied().collect::<Vec<_>>().join("\n");
    std::fs::write(&settings, set).unwrap();
    Command::new(&program).args(check).env_clear().run().says("/etc/pactum/").omits("no setting");
}

#[test]
fn the_gateway_may_write_a_log_and_reach_its_neighbours() {
    let unit = read("coordinator/deploy/debian/pactum-gateway.service");
    for needed in ["\nStateDirectory=pactum-gateway\n", "\nUser=pactum\n", " AF_UNIX\n"] {
        assert!(unit.contains(needed), "{needed}");
    }
    assert!(!unit.contains("\nPrivateNetwork="), "an abstract socket belongs to one network namespace");
}
