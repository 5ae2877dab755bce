//! An address and its errors are shown without the password, and an escaped password is accepted. Nothing connects.
//!
//! The input is used as a whole address, and as a password in which each `*` stands for a part that is looked for.

#![no_main]

use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::postgres::connect_options;

/// Digits, so that a parser can also take it for a port.
const SECRET: &str = "47113";

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = &*String::from_utf8_lossy(bytes);
    messages(text);

    // With a scheme in it, the text can end one valid address and begin another.
    if !text.contains("://") {
        let password = text.replace('*', SECRET);
        for address in [
            format!("postgres://user:{password}@host/log"),
            format!("postgres://host/log?password={password}"),
            format!("postgres://a/log postgres://user:{password}@b,c:5433/log postgres://d/log"),
        ] {
            let shown = messages(&address);
            assert!(!shown.contains(SECRET), "{address:?} is shown as {shown}");
        }
    }

    let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let address = format!("postgres://user:{escaped}@host:5433/log");
    let options = connect_options(&address).unwrap();
    assert_eq!((options.get_host(), options.get_port(), options.get_database()), ("host", 5433, Some("log")));
    assert_eq!(LogUrl::new(address).to_string(), "postgres://user@host:5433/log");
});

/// The address as it is shown, and the errors about it.
fn messages(address: &str) -> String {
    let url = LogUrl::new(address);
    format!("{url} {:?} {:?}", url.check("log").err(), connect_options(address).err())
}
