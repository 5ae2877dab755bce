use std::collections::BTreeSet;

use pactum_core::id::{BranchId, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Access, Asker, BranchState, Event, RequestId, Role};

const BRANCH: BranchId = BranchId::new(1);

fn bank() -> ResourceName {
    ResourceName::new("bank-b").unwrap()
}

fn refusal() -> AbortReason {
    AbortReason::new(AbortKind::VotedNo, "no")
}

fn states() -> [BranchState<u64>; 7] {
    use BranchState::{Abandoned, Begun, Failed, Idle, Left, Lost, Working};
    [Begun, Working, Idle(1), Left, Lost, Abandoned, Failed(refusal())]
}

fn events() -> [Event<u64>; 7] {
    use Event::{Abandon, Continue, Drop, Fail, Leave, Return, Work};
    [Work, Return(2), Leave, Fail(refusal()), Drop, Continue, Abandon]
}

/// The name of a variant, without its data.
fn name(variant: &impl std::fmt::Debug) -> String {
    format!("{variant:?}").split('(').next().unwrap().to_owned()
}

/// The cells of the table in `access.rs` whose heading begins with this text. The first row is the heading.
fn table(heading: &str) -> Vec<Vec<&'static str>> {
    let lines = include_str!("../access.rs").lines().skip_while(|line| !line.contains(heading));
    let rows = lines.map_while(|line| line.strip_prefix("//! |")).filter(|row| !row.starts_with("---"));
    rows.map(|row| row.split('|').map(str::trim).collect()).collect()
}

#[test]
fn the_table_of_transitions_describes_the_code() {
    let table = table("| Transitions |");

    for place in 0..states().len() {
        for event in events() {
            let state = states().into_iter().nth(place).unwrap();
            let (before, column) =
                (name(&state), table[0].iter().position(|cell| *cell == name(&event)).unwrap());
            let cell = table.iter().find(|row| row[0] == before).map(|row| row[column]);
            let expected = cell.filter(|cell| !cell.is_empty()).unwrap_or(&before);

            assert_eq!(name(&state.after(event).0), expected, "{before} after {}", table[0][column]);
        }
    }
}

#[test]
fn the_table_of_votes_describes_the_code() {
    let table = table("| State | Meaning | Its vote");

    for state in states() {
        let row = table.iter().find(|row| row[0] == name(&state)).unwrap();
        let vote = match state.for_vote(&bank()) {
            Ok(Some(_)) => "yes, if it can be prepared",
            Ok(None) => "read-only",
            Err(_) => "no",
        };
        assert_eq!(vote, row[2], "{}", row[0]);
    }
}

#[test]
fn a_no_names_the_resource_and_what_was_forgotten() {
    for (state, says) in [(BranchState::<()>::Lost, "enlist()"), (BranchState::Working, "in progress")] {
        let reason = state.for_vote(&bank()).unwrap_err();
        assert!(reason.message.contains("bank-b") && reason.message.contains(says), "{reason}");
    }
    assert_eq!(BranchState::<()>::Failed(refusal()).for_vote(&bank()), Err(refusal()));
}

#[test]
fn work_that_ends_after_its_branch_goes_back_to_be_rolled_back() {
    let mut access = Access::<_, ()>::default();
    access.begin(BRANCH, Role::Writer);
    access.take(BRANCH);

    assert_eq!(access.handle(BRANCH, Event::Return("work")), Some("work"));
    assert!(access.is_empty(), "a branch that has ended does not come back");
}

#[test]
fn a_reader_shares_the_turn_only_with_readers_that_see_the_same_rows() {
    let reader = |caller| Asker { caller, is_reader: true, is_outside_closure: false, within: None };
    let [first, second, third, writer] = [1, 2, 3, 4].map(RequestId);
    let held_by = |role| {
        let mut access = Access::<(), _>::default();
        access.ask(first, reader('a'));
        access.begin(BRANCH, role);
        access.has_begun(first);
        access
    };

    for role in [Role::Writer, Role::SnapshotReader] {
        let mut access = held_by(role);
        assert!(!access.ask(second, reader('a')));
        access.has_waited(second);
        assert!(!access.has_turn(second), "{role:?}");
    }

    // The reader of another task shares the turn only after a while.
    let mut access = held_by(Role::Reader);
    assert!(!access.ask(second, reader('b')));
    access.has_waited(second);
    assert!(access.has_turn(second));

    // The task's own second reader shares the turn at once, and a writer waits for both.
    let mut access = held_by(Role::Reader);
    assert!(access.ask(second, reader('a')));
    assert!(!access.ask(writer, Asker { is_reader: false, ..reader('a') }));
    assert!(!access.ask(third, reader('a')));
    assert_eq!([first, second].map(|request| access.release(request)), [None, Some(writer)]);
}

#[test]
fn only_the_code_within_a_savepoint_shares_its_turn() {
    let [savepoint, outside, first, second] = [0, 1, 2, 3].map(RequestId);
    let mut access = Access::<(), _>::default();
    let asked = [(savepoint, None), (outside, None), (first, Some(savepoint)), (second, Some(savepoint))];
    let admitted = asked.map(|(id, within)| {
        access.ask(id, Asker { caller: (), is_reader: false, is_outside_closure: false, within })
    });
    assert_eq!(admitted, [true, false, true, false]);
    assert_eq!([first, second, savepoint].map(|id| access.release(id)), [Some(second), None, Some(outside)]);
}

#[test]
fn readers_beside_a_held_reader_follow_each_other_without_a_further_wait() {
    let reader = |caller| Asker { caller, is_reader: true, is_outside_closure: false, within: None };

    // The helpers of the holder's own task never wait for a timer. Those of another task wait for it once.
    for caller in ['a', 'b'] {
        let mut access = Access::<(), _>::default();
        access.ask(RequestId(0), reader('a'));
        access.has_begun(RequestId(0));
        let helpers: Vec<_> = (1..=10).map(RequestId).collect();
        for helper in &helpers {
            access.ask(*helper, reader(caller));
        }
        for helper in helpers.iter().filter(|_| caller == 'b') {
            access.has_waited(*helper);
        }

        for pair in helpers.windows(2) {
            assert_eq!([access.has_turn(pair[0]), access.has_turn(pair[1])], [true, false]);
            access.has_begun(pair[0]);
            assert_eq!(access.release(pair[0]), Some(pair[1]));
        }
    }
}

#[test]
fn two_readers_that_begin_at_once_take_turns() {
    let reader = Asker { caller: (), is_reader: true, is_outside_closure: false, within: None };
    let mut access = Access::<(), _>::default();
    assert_eq!([1, 2].map(|number| access.ask(RequestId(number), reader)), [true, false]);
}

/// One `begin` of a random program.
struct User {
    request: RequestId,
    asker: Asker<u8>,
    /// The branch that the user has, once it has begun. A local transaction is represented by the id of its branch.
    branch: Option<BranchId>,
    has_worked: bool,
}

/// A program and a coordinator that take random steps, and what they have seen so far.
#[derive(Default)]
struct World {
    access: Access<BranchId, u8>,
    /// In the order of their requests.
    users: Vec<User>,
    count: u64,
    /// The branches that have had no hook yet.
    unasked: Vec<BranchId>,
    /// The branches whose local transactions the machine must be holding.
    idle: BTreeSet<BranchId>,
    /// The branches of which some work was rolled back, although the program has not asked for that.
    damaged: BTreeSet<BranchId>,
}

impl World {
    fn ask(&mut self, rng: &mut StdRng) {
        self.count += 1;
        let request = RequestId(self.count);
        let asker = Asker {
            within: None,
            caller: rng.random_range(0..3),
            is_reader: rng.random_bool(0.5),
            is_outside_closure: rng.random_bool(0.2),
        };

        let has_turn = self.access.ask(request, asker);
        assert_eq!(has_turn, self.access.has_turn(request));
        self.users.push(User { request, asker, branch: None, has_worked: false });
        if has_turn {
            self.check_sharing(self.users.len() - 1);
        }
    }

    /// A user has got the turn. If other users have it too, one of the two exceptions must apply.
    fn check_sharing(&self, place: usize) {
        let User { request, asker, .. } = self.users[place];
        let others: Vec<_> = self
            .users
            .iter()
            .filter(|user| user.request != request && self.access.has_turn(user.request))
            .collect();

        let are_readers = asker.is_reader
            && others.iter().all(|other| other.asker.is_reader && other.branch.is_some())
            && !self.access.open(None).has_writer;
        let is_by_hand =
            others.iter().any(|other| other.asker.is_outside_closure && other.asker.caller == asker.caller);
        assert!(others.is_empty() || are_readers || is_by_hand);
    }

    /// Lets a user take its next step: wait, begin, or work.
    fn advance(&mut self, place: usize) {
        let User { request, asker, branch, .. } = self.users[place];

        if !self.access.has_turn(request) {
            self.access.has_waited(request);
            if self.access.has_turn(request) {
                self.check_sharing(place);
            }
        } else if let Some(branch) = branch {
            self.users[place].has_worked = true;
            assert_eq!(self.access.handle(branch, Event::Work), None);
        } else {
            let idle = self.access.idle().next().map(|(branch, _)| branch);
            let branch = idle.unwrap_or(BranchId::new(request.0));
            if idle.is_some() {
                assert_eq!(self.access.handle(branch, Event::Continue), Some(branch));
                assert!(self.idle.remove(&branch), "two users have one local transaction");
            } else {
                self.access.begin(branch, if asker.is_reader { Role::Reader } else { Role::Writer });
                self.unasked.push(branch);
            }
            self.access.has_begun(request);
            self.users[place].branch = Some(branch);
        }
    }

    /// Lets a user end in any way, or be cancelled before it has begun.
    fn release(&mut self, place: usize, rng: &mut StdRng) {
        let user = self.users.remove(place);

        if let Some(branch) = user.branch {
            let (event, damages) = match rng.random_range(0..6) {
                0 => (Event::Leave, false),
                1 => (Event::Fail(refusal()), true),
                2 => (Event::Drop, user.has_worked),
                _ => (Event::Return(branch), false),
            };
            let (is_handed_back, is_in_time) =
                (matches!(event, Event::Return(_)), self.unasked.contains(&branch));

            assert_eq!(self.access.handle(branch, event), (is_handed_back && !is_in_time).then_some(branch));
            self.idle.extend((is_handed_back && is_in_time).then_some(branch));
            self.damaged.extend(damages.then_some(branch));
        }

        // A free turn passes to the oldest request. No request gets the turn unless the registry is told to wake it.
        let is_queued = |world: &Self, user: &User| !world.access.has_turn(user.request);
        let queued: Vec<_> =
            self.users.iter().filter(|it| is_queued(self, it)).map(|it| it.request).collect();
        let woken = self.access.release(user.request);
        if queued.len() == self.users.len() {
            assert_eq!(woken, queued.first().copied());
        }
        assert!(queued.iter().all(|request| self.access.has_turn(*request) == (woken == Some(*request))));

        if let Some(place) = self.users.iter().position(|user| Some(user.request) == woken) {
            self.check_sharing(place);
        }
    }

    fn abandon(&mut self, branch: BranchId) {
        let was_idle = self.idle.remove(&branch);
        assert_eq!(self.access.handle(branch, Event::Abandon), was_idle.then_some(branch));
        self.damaged.extend(was_idle.then_some(branch));
    }

    fn vote(&mut self, branch: BranchId) {
        self.unasked.retain(|other| *other != branch);
        let is_in_use = self.users.iter().any(|user| user.branch == Some(branch));
        let vote = self.access.take(branch).unwrap().for_vote(&bank());

        if is_in_use || self.damaged.contains(&branch) {
            assert!(vote.is_err(), "{vote:?}");
        } else {
            assert_eq!(vote, Ok(self.idle.take(&branch)));
        }
    }
}

/// No local transaction is lost or has two users, no damaged or unfinished work votes yes, and every request gets its turn.
#[test]
fn random_programs_keep_the_rules() {
    for seed in 0..2000 {
        let (mut world, mut rng) = (World::default(), StdRng::seed_from_u64(seed));

        for _ in 0..60 {
            let mut any = |count: usize| (count > 0).then(|| rng.random_range(0..count));
            let (user, branch) =
                (any(world.users.len()), any(world.unasked.len()).map(|place| world.unasked[place]));

            match (rng.random_range(0..20), user, branch) {
                (0, _, Some(branch)) => world.abandon(branch),
                (1 | 2, _, Some(branch)) => world.vote(branch),
                (3..7, Some(user), _) => world.release(user, &mut rng),
                (7..16, Some(user), _) => world.advance(user),
                _ => world.ask(&mut rng),
            }
        }

        while !world.users.is_empty() {
            world.release(0, &mut rng);
        }
        while let Some(&branch) = world.unasked.first() {
            world.vote(branch);
        }
        assert!(world.access.is_empty() && world.idle.is_empty());
    }
}
