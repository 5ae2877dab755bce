//! Settings from options, files and variables.

use pactum_test_kit::Psql as _;

use super::{ORDER, Shop};
use crate::managed::DURABLE;
use crate::support::{Run as _, Running, gateway, gateway_on, pactum, psql, until};

#[test]
fn wrong_settings_are_refused_with_the_cure_and_without_the_password() {
    let (url, log) =
        ("postgres://me:hunter2@127.0.0.1:1/shop?sslmode=disable", "--coordinator=http://127.0.0.1:1");
    let database = format!("--database=shop={url}");
    let cases: [(&[&str], i32, &str); 16] = [
        (&[log, &database, "--listen-cert=a.pem"], 2, "--listen-key"),
        (&[log, &database, "--listen-cert=/no/a.pem", "--listen-key=b.pem"], 2, "/no/a.pem"),
        (&[log, &database, "--peer-listen=127.0.0.1:0"], 2, "needs --log"),
        (&[log], 2, "no database is configured"),
        (&[&database], 2, "--coordinator"),
        (&[log, "--database", url], 2, "has no name"),
        (&[log, "--database", "shop=mysql://me:hunter2@127.0.0.1:1/shop"], 2, "?listen=7604"),
        (&[log, "--database", "shop=mysql://me:hunter2/shop?listen=0"], 2, "write it like mysql://"),
        (
            &[log, "--database", "shop=mysql://me:hunter2@127.0.0.1:1/a?listen=0&sslmode=require"],
            2,
            "verify_identity",
        ),
        (&[log, "--database", "shop=oracle://me:hunter2@127.0.0.1:1/shop"], 2, "no URL of PostgreSQL"),
        (&[log, "--database", &format!("Shop!={url}")], 2, "name of a database is invalid"),
        (&[log, &database, &database], 2, "given twice"),
        (&[log, &database, "--set", "gateway.databse=x"], 2, "its settings are"),
        (&[log, &database, "--set", &format!("log={url}")], 2, "both a log and a coordinator"),
        (&[log, "--database-file", "/no/such/file"], 2, "/no/such/file"),
        (&[log, &database], 1, "resource shop cannot take part"),
    ];
    for (options, code, cure) in cases {
        gateway(options).run().exits(code).says(cure).omits("hunter2");
    }
    pactum(&["gateway", log, &database, "--listen", "0.0.0.0:0"]).run().says("--unsafe-plaintext");
}

#[test]
fn files_and_variables_give_a_socket_and_databases_whose_password_may_change() {
    let (shop, directory) = (Shop::open(), tempfile::tempdir().unwrap());
    let [config, databases] = ["gateway.toml", "databases"].map(|name| directory.path().join(name));
    let text = format!(
        "log = {:?}\nadmin_listen = '127.0.0.1:0'\n[gateway]\nsocket = {:?}\n",
        shop.0.url("stock"),
        directory.path().to_str().unwrap()
    );
    std::fs::write(&config, text).unwrap();
    let lines = format!("\u{feff}# the shop\r\n\r\norders = \"{}\"\r\n", shop.url("orders"));
    std::fs::write(&databases, lines).unwrap();
    let mut command = pactum(&["gateway", "-o", "json", "--config", config.to_str().unwrap()]);
    command.env("PACTUM_GATEWAY__DATABASE_FILE", &databases);
    command.env("PACTUM_GATEWAY__MONITOR_LISTEN", "127.0.0.1:0");
    // The first one leaves its socket behind.
    drop(Running::start(&mut command));
    let gateway = Running::start(&mut command);
    assert!(gateway.addresses["clients"].is_null());
    command.run().says("cannot listen on");

    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'me'";
    shop.0.sql("orders", "ALTER ROLE me PASSWORD 'new'");
    shop.0.sql("orders", end);
    std::fs::write(&databases, format!("orders={}", shop.url("orders").replace("secret", "new"))).unwrap();
    let through = format!("host={} port=7602 user=me password=new dbname=orders", directory.path().display());
    psql(&shop.0, &through, &ORDER).exits(0);
    until("the order", || psql(&shop.0, &through, &["SELECT count(*) FROM orders"]).stdout == "1\n");
}

#[test]
fn a_server_without_fsync_is_used_only_if_its_storage_is_declared_durable() {
    let shop = Shop::with(&[("fsync", "off")]);
    let command = |of_log: &str, of_database: &str| {
        let database = format!("orders={}{of_database}", shop.url("orders"));
        gateway_on(&(shop.url("stock") + of_log), &[&database])
    };
    let durable = format!("?{DURABLE}");
    for mut one_is_missing in [command("", &durable), command(&durable, "")] {
        one_is_missing.run().says(DURABLE);
    }
    let gateway = Running::start(command(&durable, &durable));
    shop.through(&gateway, "orders", &ORDER).exits(0);
    until("the order", || shop.0.sql("orders", "SELECT count(*) FROM orders") == "1");
}
