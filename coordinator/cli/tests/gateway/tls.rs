//! TLS for clients.

use std::path::Path;

use super::{Gateway, Shop, url};
use crate::certificates::{certificates, serve_tls};
use crate::support::{assert_exit, stderr, stdout, until};

#[test]
fn clients_verify_a_certificate_that_is_renewed() {
    let (shop, directories) = (Shop::open(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let [old, new] = directories.each_ref().map(|directory| certificates(directory.path(), 2100));
    let mut command = shop.command(shop.0.port());
    let gateway = Gateway::start(command.args(["--listen-cert", &old[1], "--listen-key", &old[2]]));
    let ask = |url: &str| shop.psql(url, &["SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"]);
    let plain = |gateway: &Gateway| format!("{}?sslmode=disable", url(gateway.port(), "orders"));
    let [before, after] = [&old[0], &new[0]]
        .map(|ca| format!("{}?sslmode=verify-full&sslrootcert={ca}", url(gateway.port(), "orders")));
    assert_eq!(stdout(&ask(&before)), "f\n");
    assert!(stderr(&ask(&after)).contains("verify failed"));
    assert!(stderr(&ask(&plain(&gateway))).contains("needs TLS"));

    // The server now offers channel binding, to another certificate.
    serve_tls(&shop.0, Path::new(&new[1]), Path::new(&new[2]));
    until("TLS on both connections", || (stdout(&ask(&before)) == "t\n").then_some(()));
    assert!(stderr(&ask(&before.replace("secret", "wrong"))).contains("password authentication failed"));

    for file in [1, 2] {
        std::fs::copy(&new[file], &old[file]).unwrap();
    }
    until("the new certificate", || ask(&after).status.success().then_some(()));
    assert_exit(&ask(&plain(&Gateway::start(command.arg("--unsafe-plaintext")))), 0);
}
