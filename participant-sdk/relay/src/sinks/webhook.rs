//! HTTP requests, with the headers and the signature of Standard Webhooks (<https://www.standardwebhooks.com>).

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::join_all;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{
    ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT,
};
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use pactum_timers::relay::WEBHOOK_BODY;
use sha2::Sha256;
use tokio::time::timeout;

use crate::sink::{Delivery, Limits, Outgoing, Sink};

/// The body of an answer tells operators why a message has failed, unless it is longer or slower than this.
const ANSWER_BYTES_MAX: usize = 4096;

/// The pauses after the statuses 429 and 410, if the receiver names none. Nothing is dropped, so one that is gone is still asked.
const PAUSE_IF_BUSY: Duration = Duration::from_secs(1);
const PAUSE_IF_GONE: Duration = Duration::from_mins(1);

/// A message may replace them. Firewalls block requests without them.
const USUAL: [(HeaderName, &str); 3] = [
    (ACCEPT, "*/*"),
    (CONTENT_TYPE, "application/octet-stream"),
    (USER_AGENT, concat!("pactum-relay/", env!("CARGO_PKG_VERSION"))),
];

/// They would change where a request goes, where it ends, or whether it is believed.
const RESERVED: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "te",
    "transfer-encoding",
    "upgrade",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// The statuses that blame the message. Others, such as 401 or 404, are usually the same for all messages, and pass when the
/// receiver is repaired.
const REJECTIONS: [u16; 5] = [400, 413, 415, 422, 431];

/// Sends each message as a POST to one URL. Only a status of 2xx is a delivery, and no redirect is followed.
/// The statuses 400, 413, 415, 422 and 431 reject the message, and `Retry-After` is obeyed. The topic is in the header `pactum-topic`.
#[derive(Clone)]
pub struct Webhook {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    signers: Vec<Hmac<Sha256>>,
    limits: Limits,
}

impl Webhook {
    /// For `https`, the system's certificate authorities are trusted, or those in the file `SSL_CERT_FILE`.
    ///
    /// # Errors
    /// It is no URL with `http` or `https`, it has a login, or TLS cannot be set up.
    pub fn new(url: &str) -> Result<Self, WebhookError> {
        let is_usable = |url: &Uri| {
            let has_host =
                url.authority().is_some_and(|it| !it.host().is_empty() && !it.as_str().contains('@'));
            has_host && matches!(url.scheme_str(), Some("http" | "https"))
        };
        let url: Uri = url.parse().ok().filter(is_usable).ok_or(WebhookError::Url)?;
        // Not the process's default provider, which is the service's to choose.
        #[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
        let (builder, provider) = (HttpsConnectorBuilder::new(), rustls::crypto::ring::default_provider());
        let builder = if url.scheme_str() == Some("https") {
            builder
                .with_provider_and_native_roots(provider)
                .map_err(|error| WebhookError::Tls(error.into()))?
        } else {
            let unused = rustls::ClientConfig::builder_with_provider(provider.into())
                .with_safe_default_protocol_versions();
            let unused = unused.map_err(|error| WebhookError::Tls(error.into()))?;
            builder.with_tls_config(
                unused.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth(),
            )
        };
        let connector = builder.https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Ok(Self { client, url, signers: Vec::new(), limits: Limits::new(Duration::from_secs(15), 64) })
    }

    /// Default: 15 s, and 64 requests.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Signs the id, the time and the body of each request. `secret` is `whsec_` and at least 24 random bytes in base64.
    /// During a rotation, give both secrets with a blank between them. Each request then has both signatures.
    ///
    /// # Errors
    /// The secret has another form.
    pub fn signed(self, secret: &str) -> Result<Self, WebhookError> {
        let signer = |secret: &str| {
            let key = STANDARD.decode(secret.strip_prefix("whsec_")?).ok().filter(|key| key.len() >= 24)?;
            Hmac::new_from_slice(&key).ok()
        };
        let signers = secret.split_whitespace().map(signer).collect::<Option<Vec<_>>>();
        Ok(Self { signers: signers.filter(|all| !all.is_empty()).ok_or(WebhookError::Secret)?, ..self })
    }

    fn headers(&self, message: &Outgoing) -> Result<HeaderMap, String> {
        if let Some(name) =
            message.headers.keys().find(|name| RESERVED.contains(&&*name.to_ascii_lowercase()))
        {
            return Err(format!("the header {name} is reserved"));
        }
        super::check_blanks(message)?;
        let (id, now) = (message.id.to_string(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let time = now.as_secs().to_string();
        let signatures = self.signers.iter().cloned().map(|signer| {
            let signed = signer.chain_update(format!("{id}.{time}.")).chain_update(&message.body);
            format!("v1,{}", STANDARD.encode(signed.finalize().into_bytes()))
        });
        let signature = signatures.reduce(|all, one| format!("{all} {one}"));
        let own = [
            (Outgoing::ID_HEADER, Some(&id)),
            (Outgoing::KEY_HEADER, message.key.as_ref()),
            ("pactum-topic", Some(&message.topic)),
            ("webhook-id", Some(&id)),
            ("webhook-timestamp", Some(&time)),
            ("webhook-signature", signature.as_ref()),
        ];
        let given = message.headers.iter().map(|(name, value)| (name.as_str(), value));
        let mut headers = HeaderMap::from_iter([(CONTENT_LENGTH, message.body.len().into())]);
        for (name, value) in given.chain(own.into_iter().filter_map(|(name, value)| Some((name, value?)))) {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) = header.ok_or_else(|| format!("the header {name} cannot be sent"))?;
            if headers.insert(&name, value).is_some() {
                return Err(format!("it has the header {name} twice, since HTTP ignores the case of names"));
            }
        }
        for (name, value) in USUAL {
            headers.entry(name).or_insert(HeaderValue::from_static(value));
        }
        Ok(headers)
    }

    async fn post(&self, message: &Outgoing) -> Delivery {
        let headers = match self.headers(message) {
            Ok(headers) => headers,
            Err(why) => return Delivery::Rejected(why),
        };
        let mut request = Request::new(Full::new(message.body.clone()));
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
            (Method::POST, self.url.clone(), headers);
        let Ok(answer) = timeout(self.limits.timeout, self.client.request(request)).await else {
            return Delivery::Again("no answer in time".into());
        };
        match answer {
            Ok(response) => {
                let pause = pause(response.status(), response.headers());
                let (status, body) =
                    (response.status(), Limited::new(response.into_body(), ANSWER_BYTES_MAX));
                // Also after a success, so that the connection can be used again.
                let body = timeout(WEBHOOK_BODY.get(), body.collect())
                    .await
                    .ok()
                    .and_then(Result::ok)
                    .unwrap_or_default();
                let why = format!("status {status}: {}", String::from_utf8_lossy(&body.to_bytes()));
                let why = why.trim_end().trim_end_matches(':').to_owned();
                if status.is_success() {
                    Delivery::Delivered
                } else if REJECTIONS.contains(&status.as_u16()) {
                    Delivery::Rejected(why)
                } else if let Some(pause) = pause {
                    Delivery::again_after(pause, &why)
                } else {
                    Delivery::Again(why)
                }
            }
            Err(error) => {
                let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
                Delivery::Again(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
            }
        }
    }
}

/// How long the receiver wants no request. A time of day is compared with the receiver's own clock.
fn pause(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(RETRY_AFTER).and_then(|text| Duration::try_from_secs_f64(text.parse().ok()?).ok());
    let asked = seconds
        .or_else(|| date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or_else(SystemTime::now)).ok());
    asked.filter(|pause| !pause.is_zero()).or(match status {
        StatusCode::TOO_MANY_REQUESTS => Some(PAUSE_IF_BUSY),
        StatusCode::GONE => Some(PAUSE_IF_GONE),
        _ => None,
    })
}

impl Sink for Webhook {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        join_all(batch.iter().map(|message| self.post(message)).collect::<Vec<_>>()).await
    }

    fn batch_max(&self) -> usize {
        1
    }

    fn limits(&self) -> Limits {
        self.limits
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("host", &self.url.host()).finish_non_exhaustive()
    }
}

/// A [`Webhook`] cannot be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WebhookError {
    /// The URL is invalid.
    #[error("a webhook needs a URL that begins with http:// or https://, and has no login")]
    Url,
    /// The secret is invalid.
    #[error("a webhook's secret must be whsec_ and at least 24 bytes in base64")]
    Secret,
    /// The system has no certificate authorities, for example.
    #[error("TLS cannot be set up")]
    Tls(#[source] Box<dyn Error + Send + Sync>),
}
