//! TLS for clients.

use std::path::Path;

use super::{Shop, url};
use crate::certificates::{certificates, serve_tls};
use crate::support::{Running, psql, until};

#[test]
fn clients_verify_a_certificate_that_is_renewed() {
    let (shop, directories) = (Shop::open(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let [old, new] = directories.each_ref().map(|directory| certificates(directory.path(), 2100));
    let mut command = shop.command();
    let gateway = Running::start(command.args(["--listen-cert", &old[1], "--listen-key", &old[2]]));
    let ask = |url: &str| psql(&shop.0, url, &["SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"]);
    let plain = |gateway: &Running| format!("{}?sslmode=disable", url(gateway.port(), "orders"));
    let [before, after] = [&old[0], &new[0]]
        .map(|ca| format!("{}?sslmode=verify-full&sslrootcert={ca}", url(gateway.port(), "orders")));
    assert_eq!(ask(&before).stdout, "f\n");
    ask(&after).says("verify failed");
    ask(&plain(&gateway)).says("needs TLS");

    // The server now offers channel binding, to another certificate.
    serve_tls(&shop.0, Path::new(&new[1]), Path::new(&new[2]));
    until("TLS on both connections", || ask(&before).stdout == "t\n");
    ask(&before.replace("secret", "wrong")).says("password authentication failed");

    for file in [1, 2] {
        std::fs::copy(&new[file], &old[file]).unwrap();
    }
    until("the new certificate", || ask(&after).status.success());
    ask(&plain(&Running::start(command.arg("--unsafe-plaintext")))).exits(0);
}
