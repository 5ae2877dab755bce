//! docs/operations/install.md from the installation to the first commit. The commands run as they are written, except that the package
//! is installed into a directory of the test, the ports are free ones, and the test does the work of systemd.

use std::process::Command;

use crate::deployment::installed::Root;
use crate::deployment::service::Service;
use crate::support::{Run as _, Running, Site, path_with, programs, read};

/// The commands of a section, from `<!-- scene: NAME -->` to the next such mark.
fn commands(scene: &str) -> Vec<String> {
    let page = read("docs/operations/install.md");
    let (_, text) = page.split_once(&format!("<!-- scene: {scene} -->")).unwrap();
    let text = text.split("<!-- scene: ").next().unwrap();
    let blocks = text.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap());
    blocks.flat_map(str::lines).map(str::to_owned).collect()
}

/// Starts a server for the log and for participants, with the programs that the manual's commands use.
fn start() -> Site {
    let site = Site::start(&[]);
    // `sudo -u postgres psql` connects as the superuser, as on Debian.
    let sudo = format!(
        "#!/bin/sh\nif [ \"$1 $2 $3\" = '-u postgres psql' ]; then shift 3; set -- psql '{}' \"$@\"; fi\nexec \"$@\"\n",
        site.server.superuser_url()
    );
    site.home.write_with(0o755, "sudo", sudo);
    site
}

/// The variables by which commands find the server, if their URL has no port.
fn variables(site: &Site) -> [(&'static str, String); 1] {
    [("PGPORT", site.server.port().to_string())]
}

/// Runs a command of the manual. `coordinator` is the one at the default ports.
fn follow(site: &Site, line: &str, coordinator: Option<&Running>) {
    let (mut line, mut shell) = (line.to_owned(), Command::new("sh"));
    if let Some(coordinator) = coordinator {
        line = line.replace("http://127.0.0.1:7600", coordinator.public());
        shell.env("PACTUM_SERVER", coordinator.admin());
    }
    shell.env("PATH", path_with(&[site.home.path(), programs(), site.server.bin()]));
    shell.envs(["LOG", "SERVER"].map(|name| (name, site.server.superuser_url()))).envs(variables(site));
    shell.args(["-c", &line]).run().exits(0);
}

#[test]
#[ignore = "tests/full package"]
fn the_debian_package_leads_to_the_first_commit() {
    let root = Root::installed();
    let site = start();
    let mut service: Option<Service> = None;
    for line in commands("debian") {
        match line.as_str() {
            "sudo systemctl restart postgresql" => site.server.restart().unwrap(),
            "sudo systemctl enable --now pactum" => {
                service = Some(Service::start(&root, &variables(&site)));
            }
            line => {
                let line = line.replace("/etc/", root.path("/etc/").to_str().unwrap());
                follow(&site, &line, service.as_ref().map(|service| &service.coordinator));
            }
        }
    }
    assert!(service.is_some(), "the manual starts the service");
    let log = site.sql("pactum", "SELECT count(*) > 0 FROM pactum.decisions");
    assert_eq!(log, "t", "the log of the service has the commits");
}

#[test]
fn the_plain_program_leads_to_the_first_commit() {
    let site = start();
    site.server.set("max_prepared_transactions", "20").unwrap();
    site.server.restart().unwrap();
    let mut coordinator = None;
    for line in commands("plain") {
        match line.as_str() {
            "pactum serve --log \"$LOG\" &" => {
                coordinator = Some(Running::coordinator(&site.server.superuser_url()));
            }
            line => follow(&site, line, coordinator.as_ref()),
        }
    }
    assert!(coordinator.is_some(), "the manual starts a coordinator");
}
