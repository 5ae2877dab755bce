//! Calls to the admin address of a running coordinator: the connection, the token, timeouts, and error messages.

mod overview;
mod page;
mod tls;
mod token;

use std::error::Error;
use std::future::Future;
use std::time::Duration;

use http::StatusCode;
use pactum_proto::error::ErrorCode;
use pactum_proto::port::{Heard, Tcp};
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use serde::Deserialize;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use crate::exit::Exit;
use crate::failure::{Failure, StableCode};
use crate::global::Global;
use crate::typed::unquoted;
pub(crate) use overview::Look;
use token::Authorization;

/// A client that sends the token, if there is one, with each call.
pub(crate) type AdminClient = AdminServiceClient<InterceptedService<Channel, Authorization>>;

/// A connection to a coordinator's admin service.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub(crate) client: AdminClient,
    timeout: Duration,
    server: String,
    channel: Channel,
    token: Authorization,
    heard: Heard,
    /// Why our client certificate is not valid now.
    invalid: Option<String>,
}

/// The largest answer that is accepted, enough for the largest page.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The answer of `/health/ready`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Health {
    /// `ready` or `not ready`.
    pub(crate) status: String,
    /// Why it is not ready.
    #[serde(default)]
    pub(crate) reasons: Vec<String>,
}

/// What a call may have changed if its answer is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing that matters: the call can simply be repeated.
    None,
    /// The requested change may have happened.
    Change,
}

impl Admin {
    /// Connects to the coordinator that the global options name.
    pub(crate) async fn connect(global: &Global) -> Result<Self, Failure> {
        let server = address(global);
        // It may be a database's URL with a password, given by mistake.
        let hidden = server.contains('@');
        let malformed = || {
            let shown = if hidden { "--server".to_owned() } else { format!("{server:?}") };
            Failure::usage(format!("{shown} is not the address of a server"))
                .next("write it like http://127.0.0.1:7601 (--server or PACTUM_SERVER)")
        };
        let mut endpoint =
            Endpoint::from_shared(server.clone()).map_err(|error| malformed().because(&error))?;
        let mut invalid = None;
        endpoint = match (endpoint.uri().scheme_str(), endpoint.uri().host()) {
            (Some("http"), Some(_)) => endpoint,
            (Some("https"), Some(_)) => {
                invalid = tls::invalid_now(global);
                endpoint
                    .tls_config(tls::client_tls(global).await?)
                    .map_err(|error| Failure::usage("the TLS files cannot be used").because(&error))?
            }
            _ => return Err(malformed()),
        };
        let server = match endpoint.uri().authority() {
            Some(authority) if hidden => {
                format!(
                    "{}://{}",
                    endpoint.uri().scheme_str().unwrap_or_default(),
                    authority.as_str().rsplit('@').next().unwrap_or_default()
                )
            }
            _ => server.clone(),
        };
        let token = Authorization::of(global, endpoint.uri())?;
        let cannot_connect = || {
            Failure::new(Exit::CannotConnect, format!("no connection to {server}")).code(ErrorCode::CannotConnect).next(
                "start your coordinator or gateway, or give its address with --server (port 7601 by default); \
                 for development, run `pactum dev`. `pactum branch list` needs no coordinator",
            )
        };
        let endpoint = endpoint.connect_timeout(global.connect_timeout);
        let heard = Heard::default();
        let tcp = Tcp::new(global.connect_timeout, heard.clone());
        let channel = match tokio::time::timeout(global.connect_timeout, endpoint.connect_with_connector(tcp))
            .await
        {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => {
                let failure = Failure::new(Exit::CannotConnect, format!("no connection to {server}"));
                return Err(match heard.mismatch() {
                    Some(mismatch) => failure.code(ErrorCode::CannotConnect).cause(mismatch),
                    // It may not run at all, so only its alert counts.
                    None => tls::refused(cannot_connect().because(&error), None),
                });
            }
            Err(elapsed) => {
                return Err(cannot_connect()
                    .cause(format!("no answer within {}", humantime::format_duration(global.connect_timeout)))
                    .because(&elapsed));
            }
        };
        // A page of a thousand transactions with all their steps can exceed the default limit of 4 MiB.
        let client = AdminServiceClient::with_interceptor(channel.clone(), token.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(Self { client, timeout: global.timeout, server, channel, token, heard, invalid })
    }

    /// The console's URL. It logs in if the server runs as this user, and has no identities.
    pub(crate) fn console_link(&self) -> String {
        let token = self.server.parse().ok().and_then(|server| token::own(&server));
        token.map_or_else(
            || self.server.clone(),
            |token| pactum_coordinator::own_token::login_link(&self.server, &token),
        )
    }

    /// Waits for the answer to a call, at most for `--timeout`.
    pub(crate) async fn call<T>(
        &self,
        effect: Effect,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Failure> {
        match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.failure(effect, &status)),
            Err(_elapsed) => Err(self.deadline(effect)),
        }
    }

    /// Reads a page of the admin address, for example `/metrics`. Sends the token with the request.
    pub(crate) async fn get(&self, path: &str) -> Result<String, Failure> {
        match self.page(path).await? {
            (StatusCode::OK, text) => Ok(text),
            (status, _) => Err(self.unreadable(path, format!("the answer is {status}"))),
        }
    }

    /// Whether the coordinator, gateway or relay is ready, and if not, the reasons. Needs no token.
    pub(crate) async fn health(&self) -> Result<Health, Failure> {
        const READY: &str = "/health/ready";
        let (status, text) = self.page(READY).await?;
        // Gateways and relays answer in plain text.
        serde_json::from_str(&text).or_else(|error| match status {
            StatusCode::OK if text == "ready\n" => Ok(Health { status: "ready".into(), reasons: Vec::new() }),
            StatusCode::SERVICE_UNAVAILABLE => {
                Ok(Health { status: "not ready".into(), reasons: text.lines().map(Into::into).collect() })
            }
            _ => Err(self.unreadable(READY, error.to_string())),
        })
    }

    async fn page(&self, path: &str) -> Result<(StatusCode, String), Failure> {
        let asked = tokio::time::timeout(self.timeout, page::get(self.channel.clone(), &self.token, path));
        match asked.await {
            Ok(answer) => answer.map_err(|error| {
                tls::refused(
                    self.unreadable(path, error.to_string()).because(&*error),
                    self.invalid.as_deref(),
                )
            }),
            Err(_elapsed) => Err(self.deadline(Effect::None)),
        }
    }

    fn unreadable(&self, path: &str, problem: String) -> Failure {
        Failure::new(Exit::Failed, format!("{path} of {} cannot be read", self.server)).cause(problem)
    }

    /// Converts a gRPC status into an error for the user.
    pub(crate) fn failure(&self, effect: Effect, status: &Status) -> Failure {
        let info = status.get_details_error_info();
        let code = info.as_ref().map(|info| StableCode {
            reason: info.reason.clone(),
            code: info.metadata.get("code").cloned().unwrap_or_default(),
        });
        // A status without Pactum's details was made by the client library, because the connection broke.
        let lost = info.is_none() && (status.code() == Code::Unavailable || transport_error(status));
        if lost {
            return self.lost(effect, status);
        }
        let exit = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => Exit::Usage,
            Code::NotFound => Exit::NotFound,
            Code::FailedPrecondition | Code::Aborted | Code::AlreadyExists => Exit::Refused,
            Code::Unauthenticated | Code::PermissionDenied => Exit::Auth,
            // The coordinator has answered, and says itself what it does not know.
            Code::DeadlineExceeded if info.is_some() && matches!(effect, Effect::Change) => Exit::Unknown,
            Code::DeadlineExceeded => return self.deadline(effect).stable_code(code),
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::ResourceExhausted
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Exit::Failed,
        };
        // This status is made by the gRPC library and has no text.
        let sentence = if status.code() == Code::Unimplemented {
            format!("{} does not support this call", self.server)
        } else {
            status.message().to_owned()
        };
        let mut failure = Failure::new(exit, sentence).stable_code(code);
        for violation in status.get_details_bad_request().into_iter().flat_map(|bad| bad.field_violations) {
            failure = failure.cause(format!("{}: {}", violation.field, violation.description));
        }
        if let Some(delay) = status.get_details_retry_info().and_then(|retry| retry.retry_delay) {
            failure = failure.next(format!("try again in {}", humantime::format_duration(delay)));
        }
        if status.code() == Code::Unimplemented {
            let server = &self.server;
            return failure.next(format!(
                "check that {server} is the admin address (port 7601 by default), and its version"
            ));
        }
        failure
    }

    /// The error if there is no answer in time.
    fn deadline(&self, effect: Effect) -> Failure {
        let waited = humantime::format_duration(self.timeout);
        let failure = match effect {
            Effect::None => {
                Failure::new(Exit::Deadline, format!("no answer from {} within {waited}", self.server))
                    .next("wait longer with --timeout")
            }
            Effect::Change => Failure::new(
                Exit::Unknown,
                format!(
                    "no answer from {} within {waited}: the change may or may not have happened",
                    self.server
                ),
            )
            .next("run the same command again: repeating it is safe"),
        };
        failure.code(ErrorCode::TimedOut)
    }

    /// The error if the connection broke during a call.
    fn lost(&self, effect: Effect, status: &Status) -> Failure {
        if let Some(mismatch) = self.heard.mismatch() {
            return Failure::new(Exit::CannotConnect, format!("no connection to {}", self.server))
                .code(ErrorCode::CannotConnect)
                .cause(mismatch);
        }
        let failure = match effect {
            Effect::None => {
                Failure::new(Exit::CannotConnect, format!("the connection to {} was lost", self.server))
                    .code(ErrorCode::CannotConnect)
            }
            Effect::Change => Failure::new(
                Exit::Unknown,
                format!(
                    "the connection to {} was lost: the change may or may not have happened",
                    self.server
                ),
            )
            .code(ErrorCode::OutcomeUnknown),
        };
        let failure = failure.because(status).next("run the same command again: repeating it is safe");
        tls::refused(failure, self.invalid.as_deref())
    }
}

/// The server's address without surrounding quotes. If it is only a host and a port, a scheme is added.
fn address(global: &Global) -> String {
    let server = unquoted(&global.server);
    let has_port = server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if server.contains("://") || !has_port {
        return server.to_owned();
    }
    let scheme = if global.tls_ca.is_some() { "https" } else { "http" };
    format!("{scheme}://{server}")
}

fn transport_error(status: &Status) -> bool {
    let mut next = status.source();
    while let Some(error) = next {
        if error.is::<tonic::transport::Error>() || error.is::<std::io::Error>() {
            return true;
        }
        next = error.source();
    }
    false
}
