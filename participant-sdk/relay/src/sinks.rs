//! The sinks that come with Pactum. Each rejects a message only if the fault is certainly that message's own.

#[cfg(feature = "kafka")]
pub(crate) mod kafka;
#[cfg(any(feature = "kafka", test))]
mod kafka_settings;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "webhook")]
pub(crate) mod webhook;

/// Why a message's key or headers would not arrive as they are, in a protocol whose headers are lines of text.
#[cfg(any(feature = "nats", feature = "webhook"))]
fn check_blanks(message: &crate::sink::Outgoing) -> Result<(), String> {
    let headers = message.headers.iter().map(|(name, value)| (name.as_str(), value));
    let mut all = headers.chain(message.key.iter().map(|key| (crate::sink::Outgoing::KEY_HEADER, key)));
    match all.find(|(_, value)| value.trim().len() != value.len()) {
        Some((name, _)) => {
            Err(format!("the header {name} begins or ends with a blank, which receivers would drop"))
        }
        None => Ok(()),
    }
}
