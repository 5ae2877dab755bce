//! The sink for Kafka, from its URL and a file with settings of librdkafka.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pactum_relay::Kafka;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN;

use super::kafka_conflicts::conflict;
use super::{read, unusable};
use crate::failure::Failure;

/// The settings whose value is a path.
const PATHS: [&str; 5] = [
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.crl.location",
    "ssl.key.location",
    "ssl.keystore.location",
];

struct Property<'a> {
    line: usize,
    value: &'a str,
}

pub(super) fn open(url: &str, settings: &str, timeout: Option<Duration>) -> Result<Kafka, Failure> {
    let (_, brokers) = url.split_once("://").unwrap_or_default();
    let brokers = brokers.replace("kafka://", "");
    if brokers.is_empty() || brokers.contains('@') {
        return Err(
            unusable().next("write its URL like kafka://host:9092, and put a login into --credentials")
        );
    }

    let (brokers, settings) = (brokers.trim_end_matches('/'), parse(settings)?);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers);
    for (name, Property { line, value }) in &settings {
        if let Some(reason) = conflict(name, value, brokers, timeout) {
            let cause = format!("line {line} of its settings sets {name}, but {reason}");
            return Err(unusable().cause(cause).next("remove that line from --credentials"));
        }
        config.set(name, *value);
    }

    #[cfg(feature = "kafka-tls")]
    default_to_system_authorities(&mut config);
    Kafka::new(config).map_err(|error| {
        // This kind of error would show the value.
        let KafkaError::ClientConfig(kind, problem, name, _) = error else {
            return unusable()
                .because(&error)
                .next("in --credentials, check sasl.mechanism, the paths, and the password of a key");
        };
        match settings.get(&name).filter(|_| kind == RD_KAFKA_CONF_UNKNOWN) {
            // After a typo, the name may contain a password, as in `sasl.password: c2VjcmV0cw==`.
            Some(Property { line, .. }) => unusable()
                .cause(format!("line {line} of its settings has a name that librdkafka does not know")),
            None => unusable().cause(problem),
        }
    })
}

/// The certificates and keys that a file of settings names. A producer reads them only when it is made.
pub(super) fn named_files(file: &Path) -> Vec<PathBuf> {
    let text = read(file).unwrap_or_default();
    let settings = parse(&text).unwrap_or_default();
    PATHS.into_iter().filter_map(|name| settings.get(name)).map(|setting| setting.value.into()).collect()
}

fn parse(text: &str) -> Result<BTreeMap<String, Property<'_>>, Failure> {
    let mut settings = BTreeMap::new();
    let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')).map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let malformed = || unusable().cause(format!("line {number} of its settings is not NAME=VALUE"));
        let (name, value) = line.split_once('=').ok_or_else(malformed)?;
        // Of two names for one setting, either could win.
        let name = name.trim().replace("metadata.broker.list", "bootstrap.servers");
        settings.insert(name, Property { line: number, value: value.trim() });
    }
    Ok(settings)
}

/// The OpenSSL inside this program would look for authorities in `/usr/local/ssl`, where most systems have none.
#[cfg(feature = "kafka-tls")]
fn default_to_system_authorities(config: &mut ClientConfig) {
    let is_chosen = config.get("ssl.ca.location").is_some() || config.get("ssl.ca.pem").is_some();
    if !is_chosen && let Some(file) = openssl_probe::probe().cert_file {
        config.set("ssl.ca.location", file.display().to_string());
    }
}
