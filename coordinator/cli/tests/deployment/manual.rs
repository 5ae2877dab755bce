//! docs/install.md from the installation to the first commit. The commands run as they are written, except that the package
//! is installed into a directory of the test, the ports are free ones, and the test does the work of systemd.

use std::process::Command;

use pactum_postgres_server::PostgresServer;

use crate::deployment::installed::{Root, write_program};
use crate::deployment::read;
use crate::deployment::service::Service;
use crate::support::{Coordinator, pactum, stderr, stdout};

/// The commands of a section, from `<!-- scene: NAME -->` to the next such mark.
fn commands(scene: &str) -> Vec<String> {
    let page = read("docs/install.md");
    let (_, text) = page.split_once(&format!("<!-- scene: {scene} -->")).unwrap();
    let text = text.split("<!-- scene: ").next().unwrap();
    let blocks = text.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap());
    blocks.flat_map(str::lines).map(str::to_owned).collect()
}

/// A PostgreSQL server for the log and for participants, with the programs that the manual's commands use.
struct System {
    server: PostgresServer,
    programs: tempfile::TempDir,
}

impl System {
    fn start() -> Self {
        let server = PostgresServer::start().unwrap();
        let programs = tempfile::tempdir().unwrap();
        // `sudo -u postgres psql` connects as the superuser, as on Debian.
        let sudo = format!(
            "#!/bin/sh\nif [ \"$1 $2 $3\" = '-u postgres psql' ]; then shift 3; set -- psql '{}' \"$@\"; fi\nexec \"$@\"\n",
            server.superuser_url()
        );
        write_program(&programs.path().join("sudo"), &sudo);
        Self { server, programs }
    }

    /// The variables by which commands find the server, if their URL has no port.
    fn variables(&self) -> [(&'static str, String); 1] {
        [("PGPORT", self.server.port().to_string())]
    }

    /// Runs a command of the manual. `coordinator` is the one at the default ports.
    fn run(&self, line: &str, coordinator: Option<&Coordinator>) {
        let mut line = line.to_owned();
        let clean = pactum(&[]);
        let program = std::path::Path::new(clean.get_program()).parent().unwrap();
        let mut command = Command::new("sh");
        if let Some(coordinator) = coordinator {
            line = line.replace("http://127.0.0.1:7600", &coordinator.public);
            command.env("PACTUM_SERVER", &coordinator.admin);
        }
        let path = std::env::var("PATH").unwrap_or_default();
        let places =
            [self.programs.path(), program, self.server.bin()].map(|place| place.display().to_string());
        command
            .args(["-c", &line])
            .env("PATH", format!("{}:{path}", places.join(":")))
            .env("LOG", self.server.superuser_url())
            .env("SERVER", self.server.superuser_url())
            .envs(self.variables());
        let output = command.output().unwrap();
        let (said, told) = (stdout(&output), stderr(&output));
        assert!(output.status.success(), "{line}\nstdout:\n{said}\nstderr:\n{told}");
    }
}

#[test]
#[ignore = "tests/full package"]
fn the_debian_package_leads_to_the_first_commit() {
    let root = Root::installed();
    let system = System::start();
    let mut service: Option<Service> = None;
    for line in commands("debian") {
        match line.as_str() {
            "sudo systemctl restart postgresql" => system.server.restart().unwrap(),
            "sudo systemctl enable --now pactum" => {
                service = Some(Service::start(&root, &system.variables()));
            }
            line => {
                let line = line.replace("/etc/", root.path("/etc/").to_str().unwrap());
                system.run(&line, service.as_ref().map(|service| &service.coordinator));
            }
        }
    }
    assert!(service.is_some(), "the manual starts the service");
    let log = system.server.psql("pactum", "SELECT count(*) > 0 FROM pactum.decisions").unwrap();
    assert_eq!(log.trim(), "t", "the log of the service has the commits");
}

#[test]
fn the_plain_program_leads_to_the_first_commit() {
    let system = System::start();
    system.server.set("max_prepared_transactions", "20").unwrap();
    system.server.restart().unwrap();
    let mut coordinator = None;
    for line in commands("plain") {
        match line.as_str() {
            "pactum serve --log \"$LOG\" &" => {
                let log = system.server.superuser_url();
                coordinator = Some(Coordinator::start(crate::support::serve(&log, &[])));
            }
            line => system.run(line, coordinator.as_ref()),
        }
    }
    assert!(coordinator.is_some(), "the manual starts a coordinator");
}
