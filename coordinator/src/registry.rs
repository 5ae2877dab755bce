//! The attached sessions, by instance and by resource.

mod departures;
mod incidents;
pub(crate) mod known_commits;
mod left_prepared;
mod lock_waits;
mod reported;
pub(crate) mod session;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::fast::FixedState;
use pactum_core::id::{Branch, InstanceId, ResourceName};
use parking_lot::{RwLock, RwLockReadGuard};

use self::session::Session;
use crate::error::ServiceError;
use crate::wire::Registration;
use departures::Departures;
use incidents::Incidents;
use left_prepared::LeftPrepared;
pub(crate) use lock_waits::LockWaited;
use lock_waits::LockWaits;
use reported::Reported;

/// All attached sessions.
#[derive(Debug)]
pub(crate) struct Registry {
    sessions: RwLock<Sessions>,
    /// It has its own lock, since it is written while the sessions are read-locked.
    pub(crate) left_prepared: LeftPrepared,
    pub(crate) lock_waits: LockWaits,
    pub(crate) reported: Reported,
    pub(crate) incidents: Incidents,
    pub(crate) departures: Departures,
    participants_max: usize,
}

/// The attached sessions at one moment.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    // A fixed seed, since the order of its entries must repeat in a simulation.
    by_instance: HashMap<InstanceId, Arc<Session>, FixedState>,
    /// Instances that have left recently, each with its current absence.
    absent: HashMap<InstanceId, Absence>,
    absences: u64,
    by_resource: BTreeMap<ResourceName, Vec<Arc<Session>>>,
    /// The database of each instance, even after it has left.
    identities: HashMap<InstanceId, BTreeMap<ResourceName, String>, FixedState>,
    /// The same instances in the order of their first attachment.
    identified: VecDeque<InstanceId>,
    /// When the last instance of a resource left, for operators.
    left: BTreeMap<ResourceName, Instant>,
}

/// The most resources for which this time is kept. If there are more, the one that left first is dropped.
const LEFT_MAX: usize = 1024;

/// The most instances whose databases are remembered, unless more are attached. This is needed only for their
/// unfinished branches. After so many restarts these have ended, or wait for an operator.
const IDENTITIES_MAX: usize = 4096;

/// Which instances are attached for a branch, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The instance that enlisted the branch.
    Itself,
    /// Only other instances, which can end the branch.
    Others,
    /// Only instances that use another database under the resource's name.
    Elsewhere,
    /// None, and for how long; `None` if there never was one.
    Nobody(Option<Duration>),
}

impl Presence {
    /// Whether an instance is attached for the resource.
    pub(crate) fn is_attached(self) -> bool {
        matches!(self, Self::Itself | Self::Others | Self::Elsewhere)
    }
}

/// Identifies one absence of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absence(u64);

impl Sessions {
    /// The session of an instance.
    pub(crate) fn by_instance(&self, instance: InstanceId) -> Option<&Session> {
        self.by_instance.get(&instance).map(Arc::as_ref)
    }

    /// The session of this instance, if it serves the resource.
    pub(crate) fn of_instance(&self, instance: InstanceId, resource: &ResourceName) -> Option<&Session> {
        let session = self.by_instance.get(&instance)?;
        session.resources.contains_key(resource).then_some(session)
    }

    /// For an abort: the session of the instance that enlisted the branch, since only that one holds an unprepared
    /// transaction. If it is not attached, another session that may end the branch.
    pub(crate) fn for_abort(&self, branch: &Branch, turn: usize) -> Option<&Session> {
        self.of_instance(branch.instance, &branch.resource).or_else(|| {
            let sessions = self.by_resource.get(&branch.resource)?;
            Self::open_from(sessions, turn).find(|session| self.may_end(session, branch))
        })
    }

    /// A session that may end a prepared branch. Turn 0 is the instance that enlisted it, each further turn the next
    /// one, since an instance may hang (C5). Instances that use another database under the same name are left out: the
    /// branch is not there.
    pub(crate) fn for_commit(&self, branch: &Branch, turn: usize) -> Option<&Session> {
        let sessions = self.by_resource.get(&branch.resource)?;
        let enlisted = sessions.iter().position(|session| session.instance == branch.instance);
        let place = enlisted.unwrap_or(0).wrapping_add(turn);
        Self::open_from(sessions, place).find(|session| self.may_end(session, branch))
    }

    /// A session that may ask the branch's register, which closes it if it is open. `None` if two databases are
    /// attached under one name and the branch's own is unknown, since the wrong one would answer that nothing was
    /// committed.
    pub(crate) fn for_settle(&self, branch: &Branch, turn: usize) -> Option<&Session> {
        let known = self.identity(branch.instance, &branch.resource);
        if known.is_none_or(str::is_empty) && self.are_several_databases(&branch.resource) {
            return None;
        }
        self.for_commit(branch, turn)
    }

    /// A session of a resource, another one at each turn.
    pub(crate) fn any(&self, resource: &ResourceName, turn: usize) -> Option<&Session> {
        Self::from(self.by_resource.get(resource)?, turn)
    }

    /// A session for a new branch, another one at each turn. Draining ones are used only if there is no other.
    pub(crate) fn for_new(&self, resource: &ResourceName, turn: usize) -> Option<&Session> {
        let sessions = self.by_resource.get(resource)?;
        let mut open = Self::open_from(sessions, turn);
        open.clone().find(|session| !session.is_draining()).or_else(|| open.next())
    }

    /// The sessions that may be asked about a resource, in this order; the instance `first` comes first, if it is
    /// attached.
    pub(crate) fn to_ask(&self, resource: &ResourceName, first: Option<InstanceId>) -> Vec<Arc<Session>> {
        let may_know = |session: &&Arc<Session>| {
            let may_end = first.is_none_or(|first| self.may_end_for(session, first, resource));
            !session.send_queue.is_closed() && may_end
        };
        let mut open: Vec<Arc<Session>> = self.of_resource(resource).filter(may_know).cloned().collect();
        // The sort is stable, so the others stay in the order in which they attached.
        open.sort_by_key(|session| Some(session.instance) != first);
        open
    }

    /// The same, separately for each database that is registered under the name. There should be only one.
    pub(crate) fn to_ask_each(&self, resource: &ResourceName) -> Vec<Vec<Arc<Session>>> {
        let all = self.to_ask(resource, None);
        let identities = all.iter().filter_map(|session| session.resources.get(resource));
        let identities: BTreeSet<&str> =
            identities.map(|registration| registration.identity.as_str()).collect();
        let named = identities.into_iter().filter(|identity| !identity.is_empty());
        let of_each = named.map(|identity| {
            all.iter().filter(|session| session.works_on(resource, identity)).cloned().collect()
        });
        let of_each: Vec<Vec<Arc<Session>>> = of_each.collect();
        if of_each.is_empty() { vec![all] } else { of_each }
    }

    /// All sessions of a resource.
    pub(crate) fn of_resource(&self, resource: &ResourceName) -> impl Iterator<Item = &Arc<Session>> {
        self.by_resource.get(resource).into_iter().flatten()
    }

    /// All resources with a session, by name.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &ResourceName> {
        self.by_resource.keys()
    }

    /// The database of an instance, if it is known.
    fn identity(&self, instance: InstanceId, resource: &ResourceName) -> Option<&str> {
        self.identities.get(&instance)?.get(resource).map(String::as_str)
    }

    /// Whether a session may end a branch; see [`may_end_for`](Self::may_end_for).
    fn may_end(&self, session: &Session, branch: &Branch) -> bool {
        self.may_end_for(session, branch.instance, &branch.resource)
    }

    /// Whether a session may end branches of the instance `enlister`. It must use the same database, or one that
    /// replaces it while no session uses the former one.
    fn may_end_for(&self, session: &Session, enlister: InstanceId, resource: &ResourceName) -> bool {
        let Some(identity) = self.identity(enlister, resource) else { return true };
        session.instance == enlister
            || session.works_on(resource, identity)
            || session.replaces(resource, identity)
                && !self.of_resource(resource).any(|other| other.works_on(resource, identity))
    }

    /// Whether attached instances use different databases under the resource's name.
    fn are_several_databases(&self, resource: &ResourceName) -> bool {
        let identities = self.of_resource(resource).map(|session| session.identity(resource));
        let mut named = identities.filter(|identity| !identity.is_empty());
        named.next().is_some_and(|first| named.any(|other| other != first))
    }

    /// Remembers the databases of a session, and warns if another session uses a different one under the same name.
    fn note_identities(&mut self, session: &Session) {
        for (resource, registration) in &session.resources {
            let mut others = self.of_resource(resource);
            let other = others.find(|other| !other.works_on(resource, &registration.identity));
            if let Some(other) = other {
                tracing::warn!(
                    %resource,
                    instance = %session.instance, peer = session.peer, identity = registration.identity,
                    other_instance = %other.instance, other_peer = other.peer,
                    other_identity = other.identity(resource),
                    "two databases are registered under one resource name; each gets the decisions of its own \
                     branches only. Unless the resource is being moved, give each a name of its own"
                );
            }
        }
        let named = |(name, registration): (&ResourceName, &Registration)| {
            (name.clone(), registration.identity.clone())
        };
        let identities = session.resources.iter().map(named).collect();
        if self.identities.insert(session.instance, identities).is_none() {
            self.identified.push_back(session.instance);
        }
        if self.identified.len() > IDENTITIES_MAX
            && let Some(first) =
                self.identified.iter().position(|known| !self.by_instance.contains_key(known))
            && let Some(first) = self.identified.remove(first)
        {
            self.identities.remove(&first);
        }
    }

    /// The first open session from `place` on, wrapping around.
    fn from(sessions: &[Arc<Session>], place: usize) -> Option<&Session> {
        Self::open_from(sessions, place).next()
    }

    /// The open sessions from `place` on, wrapping around.
    fn open_from(sessions: &[Arc<Session>], place: usize) -> impl Iterator<Item = &Session> + Clone {
        let (before, after) = sessions.split_at(place % sessions.len().max(1));
        after.iter().chain(before).filter(|session| !session.send_queue.is_closed()).map(Arc::as_ref)
    }

    /// All sessions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.by_instance.values()
    }

    /// The number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.by_instance.len()
    }

    /// Which instances are attached for a branch.
    pub(crate) fn presence(&self, branch: &Branch) -> Presence {
        match self.by_resource.get(&branch.resource) {
            Some(sessions) if sessions.iter().any(|session| session.instance == branch.instance) => {
                Presence::Itself
            }
            Some(sessions) if sessions.iter().any(|session| self.may_end(session, branch)) => {
                Presence::Others
            }
            Some(_) => Presence::Elsewhere,
            None => Presence::Nobody(self.left.get(&branch.resource).map(Instant::elapsed)),
        }
    }

    /// Whether a resource has a session.
    pub(crate) fn is_attached(&self, resource: &ResourceName) -> bool {
        self.by_resource.contains_key(resource)
    }

    fn note_left(&mut self, resource: &ResourceName) {
        self.left.insert(resource.clone(), Instant::now());
        if self.left.len() > LEFT_MAX {
            let first = self.left.iter().min_by_key(|(_, at)| **at).map(|(resource, _)| resource.clone());
            first.and_then(|first| self.left.remove(&first));
        }
    }
}

impl Registry {
    pub(crate) fn new(participants_max: usize) -> Self {
        Self {
            sessions: RwLock::default(),
            left_prepared: LeftPrepared::default(),
            lock_waits: LockWaits::default(),
            reported: Reported::default(),
            incidents: Incidents::default(),
            departures: Departures::default(),
            participants_max,
        }
    }

    /// The attached sessions. Do not hold this over an await.
    pub(crate) fn sessions(&self) -> RwLockReadGuard<'_, Sessions> {
        self.sessions.read()
    }

    /// Registers a session. An older session of the same instance is ended first: its last frame has been handled, and
    /// nothing more is sent to it, before the new one is served.
    ///
    /// # Errors
    /// [`ServiceError::TooManyParticipants`]; or the instance has resources for which the caller may not speak.
    pub(crate) async fn attach(&self, session: &Arc<Session>) -> Result<(), ServiceError> {
        loop {
            let older = {
                let mut sessions = self.sessions.write();
                // Otherwise one participant could take the place of another by its instance, which is no secret.
                if let (Some(caller), Some(known)) =
                    (&session.caller, sessions.identities.get(&session.instance))
                {
                    caller.speaks_for(known.keys())?;
                }
                match sessions.by_instance.get(&session.instance) {
                    Some(older) => Arc::clone(older),
                    None if sessions.len() >= self.participants_max => {
                        return Err(ServiceError::TooManyParticipants);
                    }
                    None => {
                        // This comes first, so that `note_identities` treats the instance as attached.
                        sessions.by_instance.insert(session.instance, Arc::clone(session));
                        sessions.note_identities(session);
                        for resource in session.resources.keys() {
                            let attached = sessions.by_resource.entry(resource.clone()).or_default();
                            attached.push(Arc::clone(session));
                            sessions.left.remove(resource);
                            self.left_prepared.forget(resource, Instant::now());
                        }
                        sessions.absent.remove(&session.instance);
                        return Ok(());
                    }
                }
            };
            older.end(ServiceError::Superseded);
            older.gone.cancelled().await;
        }
    }

    /// Removes a session, if it is still registered. Its instance is absent from then on.
    pub(crate) fn detach(&self, session: &Session) -> Option<Absence> {
        let mut sessions = self.sessions.write();
        let is_it = |attached: &Arc<Session>| std::ptr::eq(Arc::as_ref(attached), session);
        let was_listed = sessions.by_instance.get(&session.instance).is_some_and(is_it);
        let absence = was_listed.then(|| {
            sessions.absences += 1;
            let absence = Absence(sessions.absences);
            sessions.by_instance.remove(&session.instance);
            self.lock_waits.forget(session.instance);
            sessions.absent.insert(session.instance, absence);
            absence
        });
        for resource in session.resources.keys() {
            if let Some(attached) = sessions.by_resource.get_mut(resource) {
                attached.retain(|other| !is_it(other));
                if attached.is_empty() {
                    sessions.by_resource.remove(resource);
                    sessions.note_left(resource);
                }
            }
        }
        drop(sessions);
        session.gone.cancel();
        absence
    }

    /// Whether an instance has attached again since this absence began. Ask only once, since the absence is forgotten
    /// then.
    pub(crate) fn is_back(&self, instance: InstanceId, absence: Absence) -> bool {
        let mut sessions = self.sessions.write();
        let is_away = sessions.absent.get(&instance) == Some(&absence);
        if is_away {
            sessions.absent.remove(&instance);
        }
        !is_away
    }
}
