//! Access control for the admin address: one layer in front of gRPC and pages. It adds an [`Operator`] to each request
//! that it lets through. A call also gets its [`Admitted`], with which a stream must end.
//!
//! It checks in this order: the host name is ours (`hosts.rs`); no page of another site sent the request;
//! who sent it (a token, a session opened with one, or a client certificate; without a file of identities, anyone may
//! look, and the server's own user may act); whether the role allows the call ([`calls`]). Liveness probes need no
//! identity. Proxy headers about the caller are ignored.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use pactum_proto::error::{self as public, ErrorCode};
use sha2::{Digest as _, Sha256};
use tonic::Status;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::calls::{self, Needed};
use super::hosts::{self, Hosts};
use super::identities::{Admitted, Credential, Holder, Identities, Known, TokenHash};
use super::sessions::{Failures, Forms, SESSION_LASTS, Secret, Sessions};
use crate::operator::{Operator, Role};
use crate::own_token::OwnToken;

/// Size limit of a form, with room to spare: a reason has up to 512 characters, and a bulk act about a hundred gids.
const FORM_BYTES_MAX: usize = 256 * 1024;

/// Time limit for receiving a whole form.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Who may use an admin address, and under which names.
#[derive(Clone, Debug)]
pub struct Access {
    /// Who is let in. Without them, anyone who can reach the address is a viewer.
    pub identities: Option<Arc<Identities>>,
    /// Makes its holder an operator if there are no identities. Without either, everyone is an operator.
    pub own_token: Option<Arc<OwnToken>>,
    /// Refuse all acts.
    pub read_only: bool,
    /// Whether browsers use TLS.
    pub tls: bool,
    /// The address that is served.
    pub bound: SocketAddr,
    /// Host names of the address.
    pub hosts: Vec<String>,
    /// The coordinator's own `host:port`. This host name is valid too.
    pub advertised: Option<String>,
    /// Finds the peer's address among a request's extensions.
    pub peer: fn(&http::Extensions) -> Option<SocketAddr>,
    /// The same for the name in the peer's client certificate, which the connection has checked. For certificates with
    /// several names, and to notice that one expires, use [`Gate::with_holders`] instead.
    pub certificate: fn(&http::Extensions) -> Option<String>,
}

/// Access control for one admin address.
#[derive(Debug)]
pub struct Gate {
    identities: Option<Arc<Identities>>,
    own_token: Option<TokenHash>,
    read_only: bool,
    hosts: Hosts,
    tls: bool,
    peer: fn(&http::Extensions) -> Option<SocketAddr>,
    certificate: fn(&http::Extensions) -> Option<String>,
    holder: fn(&http::Extensions) -> Option<Arc<Holder>>,
    sessions: Sessions,
    failures: Failures,
    forms: Forms,
    /// Makes the cookie names of this coordinator unique: browsers share cookies between the ports of a host.
    cookie_suffix: String,
    /// Whether the address is a loopback address.
    loopback: bool,
}

/// The user of a page, with what pages need besides the [`Operator`].
#[derive(Clone, Debug)]
pub struct Visitor {
    /// The name and the role.
    pub operator: Operator,
    /// The value that this user's forms must carry.
    pub seal: String,
    /// Whether the user logged in, and so can log out.
    pub session: bool,
    /// Who was recognised; `None` if nobody must be.
    pub admitted: Option<Admitted>,
}

impl Visitor {
    /// A request to the service in the user's name.
    pub fn ask<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.extensions_mut().insert(self.operator.clone());
        request
    }

    /// Whether the user may act.
    pub fn may_act(&self) -> bool {
        self.operator.role == Role::Operator
    }
}

impl Gate {
    /// Access control with these settings.
    pub fn new(access: &Access) -> Self {
        Self {
            identities: access.identities.clone(),
            own_token: access.own_token.as_ref().map(|token| hash(token.reveal())),
            read_only: access.read_only,
            hosts: Hosts::new(access),
            tls: access.tls,
            peer: access.peer,
            certificate: access.certificate,
            holder: |_| None,
            sessions: Sessions::default(),
            failures: Failures::default(),
            forms: Forms::new(),
            cookie_suffix: access.bound.port().to_string(),
            loopback: access.bound.ip().is_loopback(),
        }
    }

    /// Sets how to find the peer's client certificate among a request's extensions.
    #[must_use]
    pub fn with_holders(self, holder: fn(&http::Extensions) -> Option<Arc<Holder>>) -> Self {
        Self { holder, ..self }
    }

    /// Everything that the admin address serves, behind this gate: gRPC `calls`, `others` such as metrics, and `pages`,
    /// which gets all remaining requests that are no calls.
    pub fn mount(self: Arc<Self>, calls: Routes, others: Router, pages: Router) -> Routes {
        let rest = move |request: Request| async move {
            if calls::is_call(request.uri().path()) {
                return Ok(Status::unimplemented("this call does not exist here").into_http::<Body>());
            }
            pages.oneshot(request).await
        };
        let router = calls.into_axum_router().reset_fallback().merge(others).fallback(rest);
        Routes::from(router.layer(from_fn_with_state(self, guard)))
    }

    /// The address that a request came from.
    pub fn peer(&self, extensions: &http::Extensions) -> Option<SocketAddr> {
        (self.peer)(extensions)
    }

    /// Whether all acts are refused here.
    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    /// Why a viewer's action is refused.
    pub fn why_only_viewer(&self) -> &'static str {
        if self.read_only {
            "the admin address is read-only"
        } else if self.asks() {
            "this identity is a viewer, who may not change anything"
        } else {
            "without identities, only the user who runs this server may change anything: run the command as that user, on its machine"
        }
    }

    /// Whether users must log in.
    pub fn asks(&self) -> bool {
        self.identities.is_some()
    }

    /// Whether a login gives a user more rights.
    pub fn has_login(&self) -> bool {
        self.asks() || self.own_token.is_some()
    }

    /// Opens a session for a token. Returns the cookie to set.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub fn log_in(&self, peer: Option<IpAddr>, text: &str) -> Result<HeaderValue, LoginError> {
        let now = Instant::now();
        let peer = peer.unwrap_or(IpAddr::from([0, 0, 0, 0]));
        if !self.failures.may_try(peer, now) {
            return Err(LoginError::TooOften);
        }
        if let Some(own) = self.own_token.filter(|own| *own == hash(text.trim())) {
            return Ok(self.cookie("session", self.sessions.open(own, now).as_str(), SESSION_LASTS));
        }
        let known = self.identities.as_ref().and_then(|identities| identities.by_token(text.trim()));
        let Some(Known { identity, by: Credential::Token(hash) }) =
            known.filter(|known| known.identity.role.is_some())
        else {
            self.failed(peer, now);
            return Err(LoginError::Unknown);
        };
        tracing::info!(name = identity.name, %peer, "logged in");
        Ok(self.cookie("session", self.sessions.open(hash, now).as_str(), SESSION_LASTS))
    }

    /// Ends the browser's session. Returns the cookie to set.
    pub fn log_out(&self, headers: &HeaderMap) -> HeaderValue {
        if let Some(session) = self.held(headers, "session") {
            self.sessions.close(&session);
        }
        self.cookie("session", "", Duration::ZERO)
    }

    /// Whether the browser still has the cookie of a session that has ended.
    pub fn has_ended_session(&self, headers: &HeaderMap) -> bool {
        self.held(headers, "session").is_some() && self.session(headers).is_none()
    }

    /// Whether one of our pages sent this form from this browser.
    pub fn is_own_form(&self, headers: &HeaderMap, seal: &str) -> bool {
        // A browser keeps the cookie of a session that has ended.
        let held = self.session(headers).map(|(secret, _)| secret).or_else(|| self.held(headers, "form"));
        held.is_some_and(|held| self.forms.is_sealed(&held, seal))
    }

    /// Whether the browser still has access. Its session may have ended meanwhile, or its identity changed.
    pub fn still_lets_in(&self, headers: &HeaderMap, visitor: &Visitor) -> bool {
        visitor.admitted.as_ref().and_then(Admitted::lapsed).is_none()
            && (!visitor.session || self.session(headers).is_some())
    }

    fn failed(&self, peer: IpAddr, now: Instant) {
        if self.failures.failed(peer, now) {
            tracing::warn!(%peer, "a token was refused on the admin address");
        }
    }

    /// With TLS, the prefix `__Host-` makes browsers accept the cookie only from this host, over TLS.
    fn cookie_name(&self, of: &str) -> String {
        let prefix = if self.tls { "__Host-" } else { "" };
        format!("{prefix}pactum-{of}-{}", self.cookie_suffix)
    }

    fn cookie(&self, of: &str, value: &str, lasts: Duration) -> HeaderValue {
        let secure = if self.tls { "; Secure" } else { "" };
        let name = self.cookie_name(of);
        let seconds = lasts.as_secs();
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age={seconds}{secure}");
        HeaderValue::try_from(cookie).unwrap_or(HeaderValue::from_static(""))
    }

    /// The secret in the browser's cookie of that name.
    fn held(&self, headers: &HeaderMap, of: &str) -> Option<Secret> {
        let name = self.cookie_name(of);
        headers
            .get_all(header::COOKIE)
            .iter()
            .filter_map(|cookies| cookies.to_str().ok())
            .flat_map(|cookies| cookies.split(';'))
            .filter_map(|cookie| cookie.trim().split_once('='))
            .find(|(key, _)| *key == name)
            .and_then(|(_, value)| Secret::from_text(value))
    }

    /// The browser's session, with its identity. A session of the server's own user has none.
    fn session(&self, headers: &HeaderMap) -> Option<(Secret, Option<Admitted>)> {
        let secret = self.held(headers, "session")?;
        let hash = self.sessions.token(&secret, Instant::now())?;
        let Some(identities) = &self.identities else { return Some((secret, None)) };
        let known = identities.by_hash(&hash)?;
        known.identity.role.is_some().then(|| (secret, Some(identities.admitted(known))))
    }

    /// Whether a caller without an identity may act.
    fn is_own_user(&self, headers: &HeaderMap) -> bool {
        let has_token = |own| bearer(headers).map(hash) == Some(own) || self.session(headers).is_some();
        !self.asks() && self.own_token.is_none_or(has_token)
    }

    /// Who sent a request, or why that is not known. `None` without identities.
    fn recognise(&self, request: &Request) -> Result<Option<Admitted>, String> {
        let Some(identities) = &self.identities else { return Ok(None) };
        let holder = (self.holder)(request.extensions()).or_else(|| {
            let name = (self.certificate)(request.extensions())?;
            Some(Arc::new(Holder { names: Ok(vec![name]), until: i64::MAX }))
        });
        identities.admit(bearer(request.headers()), holder.as_ref()).map(Some)
    }

    /// Why the client certificate of a connection is not recognised; `None` if it is, or if there is none.
    pub fn refused_certificate(&self, extensions: &http::Extensions) -> Option<String> {
        self.identities.as_ref()?.admit(None, Some(&(self.holder)(extensions)?)).err()
    }

    fn role(&self, role: Role) -> Role {
        if self.read_only { Role::Viewer } else { role }
    }

    fn operator(&self, known: Option<&Known>, request: &Request, by: &str) -> Operator {
        let peer = self.peer(request.extensions());
        Operator {
            name: known.map(|known| known.identity.name.clone()),
            role: match known {
                Some(known) => self.role(known.identity.role.unwrap_or(Role::Viewer)),
                None if self.is_own_user(request.headers()) => self.role(Role::Operator),
                None => Role::Viewer,
            },
            origin: peer.map_or_else(|| by.to_owned(), |peer| format!("{peer} {by}")),
        }
    }

    /// Checks whether a gRPC call is allowed. Adds its operator to the request.
    fn admit_call(&self, request: &mut Request, known_host: bool) -> Result<(), Status> {
        let denied = |message: &str| public::status(ErrorCode::PermissionDenied, message, None);
        let headers = request.headers();
        // Only browsers send these headers, and our pages never call gRPC.
        let browser = [header::ORIGIN, SEC_FETCH_SITE];
        if request.method() != Method::POST || browser.iter().any(|name| headers.contains_key(name)) {
            return Err(denied("calls from web pages are refused"));
        }
        let needed = match calls::needed(request.uri().path()) {
            Some(Needed::Nothing) => return Ok(()),
            Some(Needed::Identity) => Role::Viewer,
            Some(Needed::Role(role)) => role,
            // A service has no operator's token, and asking for one would hide its mistake.
            Some(Needed::Application | Needed::Participant) => {
                return Err(Status::unimplemented(
                    "this is the coordinator's admin address, for operators: services need the address of its setting `listen`",
                ));
            }
            None => {
                // The router answers requests for paths that do not exist.
                return self.recognise(request).map(drop).map_err(|why| unauthenticated(&why));
            }
        };
        let peer = self.peer(request.extensions());
        let admitted = self.recognise(request).map_err(|why| {
            if let Some(peer) = peer.filter(|_| headers.contains_key(header::AUTHORIZATION)) {
                self.failed(peer.ip(), Instant::now());
            }
            unauthenticated(&why)
        })?;
        if admitted.is_none() && self.loopback && !known_host {
            return Err(denied("the call is addressed to a host name that this coordinator does not have"));
        }
        let known = admitted.as_ref().map(Admitted::known);
        let has_role = known.is_none_or(|known| known.identity.role.is_some());
        let operator = self.operator(known, request, "grpc");
        if !has_role || operator.role < needed {
            let why = if has_role { self.why_only_viewer() } else { NO_ROLE };
            tracing::warn!(
                name = operator.name,
                origin = operator.origin,
                path = request.uri().path(),
                why,
                "a call was refused"
            );
            return Err(denied(why));
        }
        request.extensions_mut().insert(operator);
        if let Some(admitted) = admitted {
            request.extensions_mut().insert(admitted);
        }
        Ok(())
    }
}

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// No identity with a role has this token.
    Unknown,
    /// Too many failures from that address. The token was not checked.
    TooOften,
}

const NO_ROLE: &str = "this identity has no role on the admin address";

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Hashes are compared, so the time of a comparison tells nothing about the token.
fn hash(token: &str) -> TokenHash {
    Sha256::digest(token).into()
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

const WAYS_IN: &str =
    "the admin address needs a token (authorization: Bearer …), or a client certificate that is listed";

fn unauthenticated(why: &str) -> Status {
    public::status(ErrorCode::Unauthenticated, format!("{why}; {WAYS_IN}"), None)
}

/// Whether a request that changes something came from a page of that host. Browsers say so in at least one of two
/// headers. A request with neither does not come from a browser, so it carries no stolen cookies.
fn is_own_site(headers: &HeaderMap, host: &str) -> bool {
    let site = headers.get(SEC_FETCH_SITE).is_none_or(|site| site == "same-origin" || site == "none");
    let origin = headers.get(header::ORIGIN).is_none_or(|origin| {
        let origin = origin.to_str().unwrap_or_default();
        origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://")) == Some(host)
    });
    site && origin
}

/// Whether a path needs no identity: liveness, assets, and the login page.
fn is_open(path: &str) -> bool {
    path.starts_with("/health/") || path.starts_with("/assets/") || path == "/login"
}

async fn guard(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let authority = hosts::authority(&parts);
    let known_host = authority.as_ref().is_some_and(|authority| gate.hosts.is_ours(authority));
    let mut request = Request::from_parts(parts, body);
    if calls::is_call(request.uri().path()) {
        return match gate.admit_call(&mut request, known_host) {
            Ok(()) => next.run(request).await,
            Err(status) => status.into_http::<Body>(),
        };
    }
    // Probes use any host name, and learn nothing but the health.
    if request.uri().path().starts_with("/health/") {
        return next.run(request).await;
    }
    let admitted = gate.recognise(&request).and_then(|admitted| match admitted {
        Some(admitted) if admitted.known().identity.role.is_none() => Err(NO_ROLE.to_owned()),
        admitted => Ok(admitted),
    });
    let is_by_token = matches!(&admitted, Ok(Some(admitted)) if admitted.known().is_by_token());
    let host = match authority {
        // A foreign page cannot know a token, so a request with a valid one is not forged. Browsers add certificates by
        // themselves.
        Some(authority) if known_host || is_by_token => authority,
        other => return misdirected(other.as_ref().map_or("", |authority| authority.as_str())),
    };
    let changes = !matches!(*request.method(), Method::GET | Method::HEAD);
    if changes && !is_own_site(request.headers(), host.as_str()) {
        return plain(
            StatusCode::FORBIDDEN,
            "this request came from a page of another site and was refused\n",
        );
    }
    let mut response = match enter(&gate, admitted, &mut request) {
        Ok(set_cookie) => {
            let request = match collected(request, changes).await {
                Ok(request) => request,
                Err(response) => return *response,
            };
            let mut response = next.run(request).await;
            if let Some(cookie) = set_cookie {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
            response
        }
        Err(response) => *response,
    };
    harden(response.headers_mut());
    response
}

/// Identifies the user. Also returns a cookie to set, if the browser has none to bind forms to.
fn enter(
    gate: &Gate,
    admitted: Result<Option<Admitted>, String>,
    request: &mut Request,
) -> Result<Option<HeaderValue>, Box<Response>> {
    let session = gate.session(request.headers());
    let is_session = session.is_some();
    let (held, admitted) = match (session, admitted) {
        (Some((secret, admitted)), _) => (Some(secret), admitted),
        (None, Err(why)) if !is_open(request.uri().path()) => return Err(Box::new(ask_in(request, &why))),
        (None, admitted) => (gate.held(request.headers(), "form"), admitted.ok().flatten()),
    };
    let (held, set_cookie) = if let Some(held) = held {
        (held, None)
    } else {
        let drawn = Secret::draw();
        let cookie = gate.cookie("form", drawn.as_str(), SESSION_LASTS);
        (drawn, Some(cookie))
    };
    let operator = gate.operator(admitted.as_ref().map(Admitted::known), request, "console");
    let seal = gate.forms.seal(&held);
    let visitor = Visitor { operator, seal, session: is_session, admitted };
    request.extensions_mut().insert(visitor);
    // Only pages contain forms.
    let page = !request.uri().path().starts_with("/assets/") && request.uri().path() != "/metrics";
    Ok(set_cookie.filter(|_| page))
}

/// Sends browsers to the login page; tells programs what is missing.
fn ask_in(request: &Request, why: &str) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    if accept.is_some_and(|accept| accept.contains("text/html")) {
        // A form cannot be sent again by a link.
        let next = request
            .uri()
            .path_and_query()
            .filter(|_| request.method() == Method::GET)
            .map_or("/", |path| path.as_str());
        let next = super::link::encode(next);
        return Redirect::to(&format!("/login?next={next}")).into_response();
    }
    let mut response = plain(StatusCode::UNAUTHORIZED, format!("{why}; {WAYS_IN}\n"));
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

/// Reads a whole form, within the limits of size and time.
async fn collected(request: Request, changes: bool) -> Result<Request, Box<Response>> {
    if !changes {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    match tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, FORM_BYTES_MAX)).await {
        Ok(Ok(bytes)) => Ok(Request::from_parts(parts, Body::from(bytes))),
        Ok(Err(_too_large)) => Err(Box::new(plain(StatusCode::PAYLOAD_TOO_LARGE, "the form is too large\n"))),
        Err(_elapsed) => {
            Err(Box::new(plain(StatusCode::REQUEST_TIMEOUT, "the form did not arrive in time\n")))
        }
    }
}

fn misdirected(host: &str) -> Response {
    let shown: String = host.chars().filter(char::is_ascii_graphic).take(80).collect();
    let text = format!(
        "421: this coordinator does not answer under the name {shown:?}.\n\nIf it should: set admin_hosts (and see docs/operations/console.md for why it has to be set).\n"
    );
    let mut response = plain(StatusCode::MISDIRECTED_REQUEST, text);
    harden(response.headers_mut());
    response
}

/// An answer in plain text, with the security headers of a page.
pub fn plain(status: StatusCode, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, text);
    harden(response.headers_mut());
    response
}

/// Sets the security headers of every page.
fn harden(headers: &mut HeaderMap) {
    const ALWAYS: [(HeaderName, &str); 6] = [
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        // Not `no-referrer`: with that, browsers send `Origin: null` even with forms of our own pages.
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    for (name, value) in ALWAYS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}
