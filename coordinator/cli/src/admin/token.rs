//! The token for a coordinator. It is read from a file, sent as `authorization: Bearer TOKEN` with each call, and never
//! printed.

use std::fmt;

use pactum_coordinator::config::read_text;
use pactum_coordinator::own_token;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::Uri;
use tonic::{Request, Status};

use crate::failure::Failure;
use crate::global::Global;
use crate::typed::meant;

/// The largest size of a token file. A token has about 50 bytes.
const FILE_BYTES_MAX: usize = 4096;

/// The value of the header `authorization`, if there is a token.
#[derive(Clone)]
pub(crate) struct Authorization(Option<MetadataValue<Ascii>>);

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Token(set)" } else { "Token(none)" })
    }
}

impl Authorization {
    /// Reads the token from the file that the global options name, or else the server's own token if this user may.
    pub(super) fn of(global: &Global, server: &Uri) -> Result<Self, Failure> {
        let Some(path) = &global.token_file else {
            let mut value: Option<MetadataValue<Ascii>> =
                own(server).and_then(|token| format!("Bearer {token}").parse().ok());
            if let Some(value) = &mut value {
                value.set_sensitive(true);
            }
            return Ok(Self(value));
        };
        let shown = path.display();
        let text = read_text(&meant(path)).map_err(|error| {
            Failure::usage(format!("the token file {shown} cannot be read")).because(&error)
        })?;
        let token = text.trim();
        let malformed = || {
            Failure::usage(format!("the file {shown} holds no token"))
                .next("it must contain only the token, on one line, as `pactum token create` printed it")
        };
        if token.is_empty() || text.len() > FILE_BYTES_MAX || !token.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(malformed());
        }
        let mut value: MetadataValue<Ascii> =
            format!("Bearer {token}").parse().map_err(|error| malformed().because(&error))?;
        // Keeps it out of debug output and of HTTP/2's compression tables.
        value.set_sensitive(true);
        if server.scheme_str() != Some("https") && !is_loopback(server) {
            tracing::warn!(
                "the token is sent without TLS: anyone who can read the network traffic can use it"
            );
        }
        Ok(Self(Some(value)))
    }
}

impl Authorization {
    /// The header `authorization` for a plain HTTP request. It is marked as sensitive, so that it is not printed.
    pub(super) fn header(&self) -> Option<http::HeaderValue> {
        let mut value = http::HeaderValue::from_bytes(self.0.as_ref()?.as_bytes()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// The token of a server on this machine that has no identities, if it runs as this user.
pub(crate) fn own(server: &Uri) -> Option<String> {
    own_token::find(server.host()?, server.port_u16()?)
}

fn is_loopback(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_loopback_is_known_in_each_spelling() {
        for (url, loopback) in [
            ("http://127.0.0.1:7601", true),
            ("http://[::1]:7601", true),
            ("http://localhost:7601", true),
            ("http://10.0.0.1:7601", false),
            ("http://pactum.example:7601", false),
        ] {
            assert_eq!(is_loopback(&url.parse().unwrap()), loopback, "{url}");
        }
    }

    #[test]
    fn a_token_is_not_shown_by_debug() {
        let token = Authorization(Some("Bearer secret".parse().unwrap()));
        assert!(!format!("{token:?}").contains("secret"));
    }
}
