use super::*;

#[test]
fn the_defaults_can_be_served_with() {
    Config::default().check().unwrap();
}

#[test]
fn an_address_that_strangers_reach_needs_tls_or_a_plain_word() {
    let open = SocketAddr::from(([0, 0, 0, 0], 7600));
    let mut config = Config { listen: open, ..Config::default() };
    assert_eq!(config.check(), Err(ConfigError::Plaintext { address: open }));
    let with = |client_ca: Option<&str>, identities: Option<&str>| {
        let tls = Tls { certificate: "c".into(), key: "k".into(), client_ca: client_ca.map(Into::into) };
        Config { tls: Some(tls), identities: identities.map(Into::into), ..config.clone() }.check()
    };
    assert_eq!(with(None, None), Err(ConfigError::Strangers { address: open }));
    assert_eq!((with(Some("ca"), None), with(None, Some("identities"))), (Ok(()), Ok(())));
    config.unsafe_plaintext = true;
    config.check().unwrap();
}

#[test]
fn an_admin_address_that_strangers_reach_needs_tls_and_tokens_or_a_plain_word() {
    let open = SocketAddr::from(([0, 0, 0, 0], 7601));
    let tls = Some(Tls { certificate: "c".into(), key: "k".into(), client_ca: None });
    let tokens = Some(PathBuf::from("tokens.toml"));
    let base = Config { admin_listen: open, unsafe_plaintext: true, ..Config::default() };
    let with = |tls: &Option<Tls>, admin_tokens: &Option<PathBuf>| Config {
        tls: tls.clone(),
        admin_tokens: admin_tokens.clone(),
        ..base.clone()
    };
    let missing = |config: Config| match config.check() {
        Err(ConfigError::AdminOpen { missing, .. }) => missing,
        other => panic!("{other:?}"),
    };
    assert!(missing(with(&None, &None)).contains("admin_tokens"));
    assert_eq!(missing(with(&tls, &None)), "admin_tokens or identities");
    assert_eq!(missing(with(&None, &tokens)), "tls.certificate and tls.key");
    with(&tls, &tokens).check().unwrap();
    Config { unsafe_admin: true, ..base }.check().unwrap();
}

#[test]
fn one_processor_is_left_free_if_there_is_more_than_one() {
    assert_eq!([1, 2, 3, 64].map(threads_beside), [1, 1, 2, 63]);
    assert_eq!(Config::default().shards, Config::worker_threads());
}

#[test]
fn hosts_are_names_or_addresses_without_a_port() {
    let check = |host: &str| Config { admin_hosts: vec![host.into()], ..Config::default() }.check();
    for good in ["pactum.example", "coordinator-1", "10.0.0.7", "[::1]"] {
        check(good).unwrap();
    }
    for bad in ["", "pactum.example:7601", "https://pactum.example", "a b", "::1"] {
        assert!(matches!(check(bad), Err(ConfigError::OutOfRange { key: "admin_hosts", .. })), "{bad}");
    }
}

#[test]
fn a_lease_shorter_than_two_heartbeats_is_refused() {
    let config = Config { lease: Duration::from_secs(1), ..Config::default() };
    assert!(matches!(config.check(), Err(ConfigError::OutOfRange { key: "lease", .. })));
}

#[test]
fn values_with_which_nothing_would_work_are_refused() {
    let base = Config::default;
    for (config, key) in [
        (Config { shards: 0, ..base() }, "shards"),
        (Config { streams_per_connection_max: 0, ..base() }, "streams_per_connection_max"),
        (Config { timeout_max: Duration::ZERO, ..base() }, "timeout_max"),
        (Config { heartbeat: Duration::MAX, ..base() }, "lease"),
        (Config { drain: Duration::from_mins(1), ..base() }, "stop_within"),
    ] {
        let Err(ConfigError::OutOfRange { key: refused, found, remedy }) = config.check() else {
            panic!("{key} is accepted");
        };
        assert_eq!(refused, key);
        assert!(!found.is_empty() && remedy.contains(allowed(key).unwrap()), "{key}: {found:?}, {remedy:?}");
    }
}

#[test]
fn each_range_belongs_to_one_setting() {
    let settings = Config::default().settings();
    let mut keys: Vec<_> = ranges::RANGES.iter().map(|range| range.key).collect();
    assert!(keys.iter().all(|key| settings.iter().any(|setting| setting.key == *key)), "{keys:?}");
    let count = keys.len();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(keys.len(), count);
}

#[test]
fn what_is_advertised_is_a_host_and_a_port() {
    let check = |address: &str| Config { advertise: Some(address.into()), ..Config::default() }.check();
    for good in ["coordinator-1:7600", "10.0.0.7:7600", "[::1]:7600"] {
        check(good).unwrap();
    }
    for bad in ["coordinator-1", "http://coordinator-1:7600", ":7600", "coordinator-1:http", ""] {
        assert!(matches!(check(bad), Err(ConfigError::OutOfRange { key: "advertise", .. })), "{bad}");
    }
}

#[test]
fn keys_are_text_and_unknown_ones_are_refused() {
    let config: Config = serde_json::from_str(r#"{"lease": "5s", "retention": "2days"}"#).unwrap();
    assert_eq!(config.lease, Duration::from_secs(5));
    assert_eq!(config.retention, Duration::from_hours(48));
    let error = serde_json::from_str::<Config>(r#"{"leese": "5s"}"#).unwrap_err();
    assert!(error.to_string().contains("leese"), "{error}");
}

#[test]
fn a_password_is_not_shown() {
    for url in ["postgres://u:secret@h/db", "postgres://u:se@secret@h/db", "postgres://h/db?password=secret"]
    {
        let config = Config { log: Some(LogUrl::new(url)), ..Config::default() };
        assert!(!format!("{config:?}").contains("secret"), "{config:?}");
        assert!(!serde_json::to_string(&config).unwrap().contains("secret"));
    }
}
