//! Calls between services. A called service tells its caller the branches of the call, or why the transaction must abort.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, join_all};
use http::header::{HeaderMap, HeaderValue};
use pactum_core::id::{Branch, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::headers::{self, ABORTED_HEADER, ENLISTED_HEADER, EnlistedHeader};
use pactum_proto::v1::FailureKind;

use super::failure::incomplete;
use super::state::{Context, Parts};

const LEFT_RUNNING: &str = "a part of its work was still running when it answered";

/// What a failed call can find out about its work in one database.
pub(crate) trait PostMortem: Send + Sync {
    /// Rolls the work back, and tells whether a statement had failed.
    fn has_failed(&self) -> BoxFuture<'_, bool>;

    /// MySQL and MariaDB do not remember a failed statement.
    fn is_mysql(&self) -> bool;

    /// Counts a failure of the database, for operators.
    fn count<'a>(&'a self, kind: FailureKind, reason: &'a AbortReason) -> BoxFuture<'a, ()>;
}

/// A database's error that counts as a failure of that database. It does not say which database has sent it.
pub(crate) struct Blame {
    pub(crate) reason: AbortReason,
    pub(crate) is_of_mysql: bool,
}

#[derive(Default)]
pub(super) struct ServiceCalls {
    /// Calls that were sent with the context and have not been answered.
    unanswered: usize,
    /// For the work of the call that this process serves.
    post_mortems: BTreeMap<ResourceName, Box<dyn PostMortem>>,
    /// A statement has failed, and the handler's error does not show why.
    has_hidden_failure: bool,
}

impl ServiceCalls {
    /// Whether a called service may have done work that is not known here.
    pub(super) fn has_unanswered(&self) -> bool {
        self.unanswered > 0
    }
}

impl Context {
    /// The value of the `pactum-context` header for a call that starts now. Use it if your transport does not
    /// support [`ContextLayer::client`](crate::ContextLayer::client), and pass the response's headers to [`Self::record_response`]. Until
    /// then the call counts as unanswered, and commit asks the coordinator even if no branch is known.
    pub fn header_value(&self) -> String {
        let mut parts = self.lock();
        parts.calls.unanswered += 1;
        parts.at_commit.note_call();
        parts.note_service();
        headers::format_context(&self.id(), self.time_left())
    }

    /// The headers for the response of a called service, whose caller passes them to [`Self::record_response`]. Use this if your
    /// transport does not support [`ContextLayer::server`](crate::ContextLayer::server). Call it when the handler has
    /// returned, also with an error.
    pub fn response_headers(&self) -> HeaderMap {
        let mut parts = self.lock();
        if !self.is_own() {
            parts.respond();
        }
        let mut all = HeaderMap::new();
        parts.lessons.write(&mut all);
        let mut append = |name: &'static str, value: Option<String>| {
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                all.append(name, value);
            }
        };
        let line = |branches: &[Branch], more, too_many| {
            headers::format_enlisted(&EnlistedHeader { branches: branches.to_vec(), more, too_many })
        };
        if let Some(reason) = parts.why_not_commit() {
            append(ENLISTED_HEADER, line(&[], false, true));
            append(ABORTED_HEADER, Some(headers::format_aborted(&reason)));
            return all;
        }
        append(ENLISTED_HEADER, line(&parts.branches.sorted(), parts.calls.unanswered > 0, false));
        all
    }

    /// Reads the branches from the headers of a response, or the reason why the transaction must abort. Call it once for each
    /// call that carried [`Self::header_value`], also if the response is an error.
    ///
    /// If you hold a branch or a raw connection, use [`receive_response`](Self::receive_response). Otherwise Pactum may have to
    /// block the thread, and makes the transaction abort if the runtime has only one.
    pub fn record_response(&self, headers: &HeaderMap) {
        self.read_response(headers);
        self.catch_up_where_raw();
    }

    pub(super) fn read_response(&self, headers: &HeaderMap) {
        let mut parts = self.lock();
        parts.note_service();
        parts.lessons.read(headers);
        match parts.calls.unanswered.checked_sub(1) {
            Some(others) => parts.calls.unanswered = others,
            None => parts.at_commit.note_reused_header(),
        }
        for value in headers.get_all(ABORTED_HEADER) {
            parts.take_failure(headers::parse_aborted(value.to_str().unwrap_or_default()));
        }
        for value in headers.get_all(ENLISTED_HEADER) {
            match value.to_str().ok().and_then(|text| headers::parse_enlisted(text).ok()) {
                Some(found) => parts.take_line(found),
                None => {
                    parts.take_failure(incomplete("the list of branches in a response is malformed"));
                }
            }
        }
        if parts.calls.unanswered == 0 {
            parts.at_commit.note_all_answered();
        }
    }

    /// Like [`record_response`](Self::record_response), and then [catches up](crate::catch_up) in each database whose branch you
    /// hold. So a lock that the service has taken also guards a connection that has stayed borrowed during the call.
    pub async fn receive_response(&self, headers: &HeaderMap) {
        self.read_response(headers);
        self.catch_up_where_held().await;
    }

    /// The branches known to have enlisted, in the order of their ids. A service can send them to its caller, for
    /// [`Self::record_enlisted`], after its handler has returned.
    ///
    /// If the work must not commit, a service gets a list that makes its caller's commit abort, and the application an empty one.
    pub fn enlisted(&self) -> Vec<Branch> {
        let mut parts = self.lock();
        if self.is_own() {
            return if parts.failure.is_rollback_only() { Vec::new() } else { parts.branches.sorted() };
        }
        let failure = if parts.tasks.encloses_caller() {
            // This may be no answer, so only this list makes a caller abort, and the work goes on.
            let leaves_work = parts.tasks.may_respond();
            parts.why_not_commit().or_else(|| leaves_work.then(|| incomplete(LEFT_RUNNING)))
        } else {
            parts.respond();
            parts.why_not_commit()
        };
        failure.map_or_else(
            || parts.branches.sorted(),
            |reason| vec![headers::stand_in(reason.kind, parts.branches.all().first())],
        )
    }

    /// Adds a branch that has enlisted. Adding it again changes nothing. With more than [`BRANCHES_MAX`](super::BRANCHES_MAX)
    /// branches the transaction can only abort.
    pub fn record_enlisted(&self, branch: Branch) {
        let mut parts = self.lock();
        parts.note_service();
        parts.at_commit.note_unseen_call();
        parts.take_branch(branch);
        drop(parts);
        self.catch_up_where_raw();
    }

    pub(crate) fn add_post_mortem(&self, resource: &ResourceName, post_mortem: Box<dyn PostMortem>) {
        self.lock().calls.post_mortems.insert(resource.clone(), post_mortem);
    }

    /// A closure has failed with an error that shows no error of a database. Returns whether a statement had failed all the same.
    pub(crate) async fn look_for_hidden_failure(&self, blame: Option<&Blame>) -> bool {
        let has_failed = self.blame_database(blame).await;
        self.lock().calls.has_hidden_failure |= has_failed;
        has_failed
    }

    /// Rolls the work back, and returns whether a statement had failed in any database.
    ///
    /// The error of `blame` may come from a connection outside of the transaction. So it counts only if a statement has
    /// failed in exactly one database. MySQL cannot tell that, so its error counts in each database of that kind.
    pub(crate) async fn blame_database(&self, blame: Option<&Blame>) -> bool {
        let databases: Vec<_> = std::mem::take(&mut self.lock().calls.post_mortems).into_values().collect();
        let mut looks = Vec::new();
        for database in &databases {
            looks.push(database.has_failed());
        }
        let have_failed = join_all(looks).await;

        let failed = have_failed.iter().filter(|has_failed| **has_failed).count();
        for (database, has_failed) in databases.iter().zip(have_failed) {
            if let Some(blame) = blame
                && (if blame.is_of_mysql { database.is_mysql() } else { has_failed && failed == 1 })
            {
                database
                    .count(pactum_proto::failure::of_statement(self.is_past_lock_limit()), &blame.reason)
                    .await;
            }
        }
        failed > 0
    }

    /// The handler has returned. `is_server_error`: its status does not blame the request.
    ///
    /// PostgreSQL does not tell afterwards why a statement has failed. If the handler neither shows that error nor has an answer
    /// for it, it may have been a deadlock. Another run does no harm if it was none.
    pub(super) fn respond(&self, is_server_error: bool) -> HeaderMap {
        {
            let mut parts = self.lock();
            if is_server_error && parts.calls.has_hidden_failure {
                let why = "a statement has failed, perhaps in a conflict with another transaction";
                parts.failure.note(AbortReason::new(AbortKind::LockTimeout, why));
            }
        }
        self.response_headers()
    }
}

impl Parts {
    fn respond(&mut self) {
        if self.tasks.respond() {
            self.failure.note(incomplete(LEFT_RUNNING));
        }
    }

    fn take_line(&mut self, found: EnlistedHeader) {
        for branch in found.branches {
            self.take_branch(branch);
        }
        if found.more {
            // Never counted as answered: the missing branches will not be reported later.
            self.calls.unanswered += 1;
        }
        if found.too_many {
            self.take_failure(incomplete(
                "a service could not list all of its branches, or a part of its work failed",
            ));
        }
    }

    fn take_branch(&mut self, branch: Branch) {
        if let Some(kind) = headers::stands_in_for(&branch) {
            return self.take_failure(AbortReason::new(kind, "the work of a called service has failed"));
        }
        if self.branches.all().contains(&branch) {
            return;
        }
        if branch.id.works_at_vote() {
            self.at_commit.note_elsewhere(&branch.resource);
        } else if !branch.id.is_remote() {
            self.check_call_after_statements(&branch.resource);
        }
        self.add_branch(branch);
    }

    /// The service has not named its branches, so only the coordinator can end them.
    fn take_failure(&mut self, reason: AbortReason) {
        self.calls.unanswered += 1;
        self.failure.note(reason);
    }
}
