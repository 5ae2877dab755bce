//! The state of a session's transaction, as far as the server's answers show it.
//!
//! ReadyForQuery tells it exactly. In a pipeline there is none between two statements, so their tags count too.

use super::helpers::Helpers;
use super::message::Status;
use super::savepoints::{Name, Savepoints};
use super::scan::{Function, Verb};
use super::snapshot::Snapshot;
use super::wire::Report;

/// What a local transaction is in a global one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its COMMIT commits all branches.
    Root,
    /// Its COMMIT prepares.
    Joined,
}

/// How a branch has ended without the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    RolledBack,
    /// The server has committed or prepared it.
    Escaped,
    /// The application has sent BEGIN in a managed branch. Its next COMMIT or ROLLBACK would end the branch.
    BegunByHand,
}

/// A branch that a client library has opened with `pactum.enter`, and that only this library may commit.
#[derive(Debug)]
pub(super) struct ManagedBranch {
    /// How the names of the savepoints begin that the library sets in all databases.
    pub(super) savepoint_prefix: String,
    /// Whether the library has announced its COMMIT with `pactum.finish`.
    pub(super) is_finished: bool,
    /// Whether it has begun with `pactum.begin_local`, and has not called `pactum.enter` yet.
    pub(super) is_local: bool,
}

/// The transaction block of a session.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Block {
    pub(super) status: Status,
    pub(super) savepoints: Savepoints,
    /// Whether a rollback may have undone its marks.
    pub(super) is_unmarked: bool,
    /// Whether work may have been rolled back that belongs to an included branch.
    is_half_undone: bool,
    /// Whether a savepoint of this database alone was rolled back after work in another database.
    is_undone_alone: bool,
    pub(super) role: Option<Role>,
    pub(super) managed: Option<ManagedBranch>,
    pub(super) snapshot: Snapshot,
    pub(crate) helpers: Helpers,
    /// Why it could not catch up. It then commits no change.
    pub(crate) behind: Option<String>,
    /// Why its global transaction has aborted. The client gets this instead of any error.
    pub(crate) doom: Option<Report>,
    /// Whether it still has the work and the locks of that transaction.
    pub(crate) must_be_cleared: bool,
    /// Whether it has changed a setting that drivers follow, such as `client_encoding`. They must hear at its end what the value is then.
    pub(crate) has_reported_setting: bool,
    /// At MySQL and MariaDB: whether the branch has asked for a shared lock.
    pub(crate) has_shared_lock: bool,
}

impl Block {
    /// The server is ready for the next query.
    pub(super) fn ready(&mut self, status: Status) -> Option<End> {
        self.status = status;
        if status == Status::Idle { self.end(End::RolledBack) } else { None }
    }

    /// A statement of the client has ended with this tag.
    pub(super) fn completed(&mut self, tag: &[u8], savepoint: Option<Name>) -> Option<End> {
        match tag {
            b"BEGIN\0" | b"START TRANSACTION\0" if self.managed.is_some() => return Some(End::BegunByHand),
            b"BEGIN\0" | b"START TRANSACTION\0" => self.status = Status::Open,
            b"SAVEPOINT\0" => self.note_savepoint(Verb::Define, savepoint),
            b"RELEASE\0" => self.note_savepoint(Verb::Release, savepoint),
            // ROLLBACK TO has the same tag. If the transaction has ended, its COMMIT fails.
            b"ROLLBACK\0" if self.savepoints.depth() > 0 => self.note_savepoint(Verb::RollBackTo, savepoint),
            b"ROLLBACK\0" => return self.end(End::RolledBack),
            b"COMMIT\0" | b"PREPARE TRANSACTION\0" => return self.end(End::Escaped),
            _ => {}
        }
        None
    }

    /// A statement about a savepoint has succeeded.
    pub(super) fn note_savepoint(&mut self, verb: Verb, savepoint: Option<Name>) {
        match verb {
            Verb::Define => self.savepoints.define(savepoint),
            Verb::Release => self.savepoints.release(savepoint.as_ref()),
            Verb::RollBackTo => {
                self.status = Status::Open;
                let older = self.savepoints.roll_back_to(savepoint.as_ref());
                self.is_half_undone |= older < self.savepoints.around_include;
                self.is_unmarked |= older < self.savepoints.around_marks;
                self.is_undone_alone |=
                    older < self.savepoints.around_turn && !self.is_shared(savepoint.as_ref());
                self.savepoints.around_turn = self.savepoints.around_turn.min(self.savepoints.depth());
            }
        }
    }

    /// The open transaction has become a branch.
    pub fn joined(&mut self, role: Role) {
        (self.role, self.status) = (Some(role), Status::Open);
        self.marks();
    }

    /// The new branch belongs to a client library, which sets the savepoints with this prefix in all databases.
    pub fn manage(&mut self, savepoint_prefix: String) {
        self.managed = Some(ManagedBranch { savepoint_prefix, is_finished: false, is_local: false });
    }

    pub(super) fn is_local(&self) -> bool {
        self.managed.as_ref().is_some_and(|managed| managed.is_local)
    }

    /// Whether a statement of the client has run in it.
    pub(crate) fn has_worked(&self) -> bool {
        self.snapshot.has_statements
    }

    /// The client has worked elsewhere since its last statement in this branch.
    pub(crate) fn turned(&mut self) {
        self.savepoints.around_turn = self.savepoints.depth();
    }

    /// The client library has announced the COMMIT of its branch.
    pub(crate) fn finished(&mut self) {
        self.includes();
        if let Some(managed) = &mut self.managed {
            managed.is_finished = true;
        }
    }

    /// The client has waited for the decided branches of its database.
    pub(crate) fn caught_up(&mut self) {
        self.snapshot.caught_up();
    }

    /// The branch's global transaction has aborted. The shell is asked to clear it, unless the client ends it first.
    pub fn doom(&mut self, error: Report) {
        if self.role.is_some() {
            (self.doom, self.must_be_cleared) = (Some(error), true);
        }
    }

    /// Whether the client library has set this savepoint in all databases.
    fn is_shared(&self, savepoint: Option<&Name>) -> bool {
        let named = self.managed.as_ref().zip(savepoint);
        named.is_some_and(|(managed, name)| name.as_bytes().starts_with(managed.savepoint_prefix.as_bytes()))
    }

    pub(super) fn failed(&mut self) {
        self.snapshot.failed();
        if self.status == Status::Open {
            self.status = Status::Failed;
        }
    }

    /// Returns `how` if the transaction was a branch.
    pub(super) fn end(&mut self, how: End) -> Option<End> {
        std::mem::take(self).role.map(|_| how)
    }

    /// Branches are included now.
    pub(super) fn includes(&mut self) {
        self.savepoints.around_include = self.savepoints.depth();
    }

    /// The branch gets its marks now.
    pub(super) fn marks(&mut self) {
        (self.is_unmarked, self.savepoints.around_marks) = (false, self.savepoints.depth());
    }

    /// Why the branch cannot commit.
    pub(crate) fn flaw(&self) -> Option<&'static str> {
        match (self.status, self.is_half_undone) {
            (Status::Failed, _) => Some("one of its statements had failed"),
            (_, true) => {
                Some("it was rolled back to a savepoint after pactum.include, which cannot be undone")
            }
            _ if self.is_undone_alone => Some(
                "a savepoint was rolled back in this database alone, although it enclosed work elsewhere: use the nested block \
                 of Pactum's client, which covers all databases",
            ),
            (_, false) => self.snapshot.flaw(),
        }
    }

    /// Why this call cannot be made now.
    pub(super) fn refusal(&self, function: Function) -> Option<Report> {
        let name = function.name();
        let refuse = |code, problem: &str, hint| {
            Some(Report::error(code, &format!("pactum.{name} {problem}")).hint(hint))
        };
        if self.doom.is_some() {
            return self.doom.clone();
        }
        match (function, self.status, self.role) {
            (_, Status::Failed, _) => refuse("25P02", "cannot run in a failed transaction", "Roll it back."),
            (Function::Outcome | Function::CatchUp, ..)
            | (Function::Snapshot | Function::BeginLocal, _, None)
            | (Function::Include, Status::Open, Some(Role::Root)) => None,
            (Function::Enter, ..) if self.is_local() => None,
            (Function::Turn | Function::Finish, ..) if self.managed.is_some() => None,
            (Function::Commit, ..) if self.managed.as_ref().is_some_and(|managed| managed.is_finished) => {
                None
            }
            (Function::Commit | Function::RollBack, ..) => refuse(
                "25000",
                "needs a branch of MySQL or MariaDB, which only pactum.finish gets ready to commit",
                "At PostgreSQL, send COMMIT or ROLLBACK.",
            ),
            (Function::Turn | Function::Finish, ..) => refuse(
                "25000",
                "found no branch of pactum.enter: the application may have rolled it back by hand",
                "To roll back, leave the block of Pactum's client with an error.",
            ),
            (Function::Snapshot, ..) => refuse(
                "25001",
                "was called in a branch, whose writes it would not see",
                "Call it outside of the transaction.",
            ),
            (_, Status::Idle, _) => refuse(
                "25P01",
                "needs an open transaction",
                "Call it after BEGIN, or inside your framework's transaction.",
            ),
            (Function::Include, ..) => refuse(
                "25000",
                "needs the transaction that has called pactum.begin",
                "A service that has joined returns the branches to its caller, separated by commas.",
            ),
            (_, _, Some(_)) => refuse(
                "25001",
                "was called in a transaction that is a branch already",
                "Call it once in each transaction.",
            ),
            (Function::Begin | Function::BeginSeparate | Function::Join | Function::Enter, _, None) => None,
        }
    }
}
