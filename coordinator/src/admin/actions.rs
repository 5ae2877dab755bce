//! Acts: what operators do. Each is planned before it is done, and audited before and after.
//!
//! ```text
//!  PlanAct ────▶ gather ─▶ plan ─▶ title, facts, steps, risk, hash, or why it would be refused
//!  PerformAct ─▶ gather ─▶ plan ─▶ same hash? ─▶ audit: begun ─▶ do ─▶ audit: done, refused or failed
//!                                                  │ nothing is done before this is durable
//! ```
//!
//! * **Compare and set.** A plan's hash covers the act and the state that it was made for. An act is done only in that
//!   state. [`perform`](self::perform) explains what happens with two operators at once.
//! * **Audited.** Nothing is done before its beginning is durable in the audit. Writing the end is repeated until it
//!   succeeds. If the coordinator dies first, another one finds out the result and writes it ([`found`](self::found)).
//! * **Operators cannot decide commit.** They can abort an undecided transaction through the log (law 4). Ending one
//!   branch against the log's decision is kept as a heuristic outcome (law 11).
//!
//! Each act has its own file, with its conditions and what it does. None of them judges votes or decisions; the core
//! does that.

pub(super) mod by_hand;
mod drain;
mod forget;
mod found;
mod gather;
mod give_up;
mod given;
mod on_problem;
mod overrule;
mod perform;
mod plan;
mod release;
mod resolve;
mod retry;
mod state;
pub(crate) mod takeover;
mod trail;
mod unblock;

use pactum_access::operator::{Operator, Role};
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use tonic::Request;

use super::Admin;
use crate::error::ServiceError;
use crate::serve::connection::peer;
use given::Act;
use plan::Work;
pub(crate) use trail::Trail;

/// Limit of the name that callers give, in characters.
const WHO_CHARS_MAX: usize = 128;

/// Limit of a reason, in characters.
const REASON_CHARS_MAX: usize = 512;

/// The operator who asks for an act.
#[derive(Clone, Debug)]
struct Actor {
    /// The name of the token, or the name that the caller gave.
    who: String,
    /// The caller's address and interface.
    origin: String,
}

/// Why an act is refused. Nothing happened.
#[derive(Clone, Debug)]
struct ActionRefusal {
    code: ErrorCode,
    message: String,
}

impl ActionRefusal {
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<ActionRefusal> for ServiceError {
    fn from(ActionRefusal { code, message }: ActionRefusal) -> Self {
        Self::Act { code, message }
    }
}

/// How an act ended.
#[derive(Clone, Debug)]
enum End {
    /// It was done. The text is one sentence.
    Done(String),
    /// The log or a database refused it. Nothing happened.
    Refused(ActionRefusal),
    /// It failed, and may have happened in part.
    Failed(ActionRefusal),
}

impl End {
    /// Its label in metrics.
    const fn name(&self) -> &'static str {
        match self {
            Self::Done(_) => "done",
            Self::Refused(_) => "refused",
            Self::Failed(_) => "failed",
        }
    }
}

/// What an act would do in the state that was gathered.
#[derive(Debug)]
struct Proposal {
    title: String,
    steps: Vec<String>,
    /// Empty if nothing can be lost.
    risk: String,
    /// The transaction's heuristic outcome after the act.
    heuristic: Option<HeuristicOutcome>,
    /// What to do, or why it is refused.
    work: Result<Work, ActionRefusal>,
}

impl Proposal {
    /// A refused act.
    fn refused(title: String, code: ErrorCode, message: impl Into<String>) -> Self {
        let work = Err(ActionRefusal::new(code, message));
        Self { title, steps: Vec::new(), risk: String::new(), heuristic: None, work }
    }
}

impl Admin {
    /// What an act would do now, or why it would be refused.
    pub(super) async fn planned(
        &self,
        request: v1::PlanActRequest,
    ) -> Result<v1::PlanActResponse, ServiceError> {
        self.lifecycle.serves()?;
        let act = Act::try_from(request.act.unwrap_or_default())?;
        let plan = Some(self.plan(&act).await?.into());
        Ok(v1::PlanActResponse { plan })
    }

    /// Does what was planned. It runs to its end even if the caller disconnects.
    pub(super) async fn performed(
        &self,
        request: Request<v1::PerformActRequest>,
    ) -> Result<v1::PerformActResponse, ServiceError> {
        self.lifecycle.serves()?;
        let caller = caller(&request, &request.get_ref().who)?;
        let request = request.into_inner();
        let act = Act::try_from(request.act.unwrap_or_default())?;
        let reason = reason(&request.reason)?;
        if request.plan_hash.len() != 64 || !request.plan_hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ServiceError::malformed("plan_hash", "the hash of the plan is needed: 64 digits"));
        }
        let this = self.clone();
        let body = async move { this.perform(act, &request.plan_hash, &reason, &caller).await };
        super::finished(self.tasks.spawn(body).await)
    }
}

/// The caller of a request. Viewers are refused.
fn caller<T>(request: &Request<T>, said: &str) -> Result<Actor, ServiceError> {
    let said = said.trim();
    if said.chars().count() > WHO_CHARS_MAX || said.contains('\0') {
        return Err(ServiceError::malformed("who", "at most 128 characters are allowed, and no zero byte"));
    }
    let operator = request.extensions().get::<Operator>();
    let origin = match operator {
        Some(operator) => operator.origin.clone(),
        None => peer(request).map_or_else(|| "grpc".to_owned(), |address| format!("{address} grpc")),
    };
    let named = operator.and_then(|operator| operator.name.clone());
    let who = named.unwrap_or_else(|| if said.is_empty() { "unnamed" } else { said }.to_owned());
    if operator.is_some_and(|operator| operator.role == Role::Viewer) {
        tracing::warn!(target: "pactum::audit", who, origin, "an act by a viewer was refused");
        let message = format!("{who} is a viewer, who may not change anything");
        return Err(ServiceError::Act { code: ErrorCode::PermissionDenied, message });
    }
    Ok(Actor { who, origin })
}

/// The operator's reason. It is stored in the audit, and with an abort that the act causes.
fn reason(given: &str) -> Result<String, ServiceError> {
    if given.trim().is_empty() || given.chars().count() > REASON_CHARS_MAX {
        return Err(ServiceError::malformed("reason", "1 to 512 characters that are not blank are needed"));
    }
    if given.contains('\0') {
        return Err(ServiceError::malformed("reason", "a zero byte cannot be stored"));
    }
    Ok(given.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(operator: Option<Operator>) -> Request<()> {
        let mut request = Request::new(());
        if let Some(operator) = operator {
            request.extensions_mut().insert(operator);
        }
        request
    }

    fn operator(name: Option<&str>, role: Role) -> Operator {
        Operator { name: name.map(str::to_owned), role, origin: "10.0.0.9:4711 console".to_owned() }
    }

    #[test]
    fn a_viewer_may_not_act_whatever_he_says_of_himself() {
        let refused = caller(&request(Some(operator(Some("vera"), Role::Viewer))), "root").unwrap_err();
        assert!(matches!(refused, ServiceError::Act { code: ErrorCode::PermissionDenied, .. }), "{refused}");
    }

    #[test]
    fn a_token_says_who_acts_and_without_one_the_caller_does() {
        let named = caller(&request(Some(operator(Some("olga"), Role::Operator))), "root").unwrap();
        assert_eq!((named.who.as_str(), named.origin.as_str()), ("olga", "10.0.0.9:4711 console"));
        let unnamed = caller(&request(Some(operator(None, Role::Operator))), " otto ").unwrap();
        assert_eq!(unnamed.who, "otto");
        let nobody = caller(&request(None), "").unwrap();
        assert_eq!((nobody.who.as_str(), nobody.origin.as_str()), ("unnamed", "grpc"));
    }
}
