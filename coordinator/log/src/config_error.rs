//! The error of settings. It is defined here because the address of a log is a setting that checks itself.

use std::net::SocketAddr;

/// Settings that a coordinator cannot run with. Nothing happened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A value out of its range.
    #[error("{key} is {found}: {remedy}")]
    OutOfRange {
        /// The setting.
        key: &'static str,
        /// Its value.
        found: String,
        /// What is needed.
        remedy: &'static str,
    },
    /// An address that other machines can reach, without TLS.
    #[error(
        "{address} is not a loopback address and there is no certificate: set tls.certificate and tls.key, or unsafe_plaintext = true"
    )]
    Plaintext {
        /// The address.
        address: SocketAddr,
    },
    /// An address that other machines can reach, with TLS, but open to everyone.
    #[error(
        "{address} is not a loopback address, and anyone who can connect could commit and abort transactions: set identities or tls.client_ca"
    )]
    Strangers {
        /// The address.
        address: SocketAddr,
    },
    /// An admin address that other machines can reach, without TLS or without tokens.
    #[error(
        "{address} is not a loopback address, and operators there need {missing}: set it, or listen on loopback, or set unsafe_admin = true"
    )]
    AdminOpen {
        /// The address.
        address: SocketAddr,
        /// The settings that are missing.
        missing: &'static str,
    },
}
