//! Explores how PostgreSQL's locks and snapshots fence a last branch. The floor works in the same way, with its own table.

use stateright::{Checker, Model, Property};

use self::Step::{Commit, EndIncarnation, LockExclusive, LockRowShare, ReadFence, Snapshot};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    LockRowShare,
    LockExclusive,
    Snapshot,
    /// As of the snapshot.
    ReadFence,
    EndIncarnation,
    Commit,
}

const LAST_BRANCH: &[Step] = &[LockRowShare, Snapshot, ReadFence, Commit];
const TAKEOVER: &[Step] = &[LockExclusive, EndIncarnation, Commit];

const FENCED: &str = "no commit is written after its incarnation has ended";

/// What each session runs.
struct Programs([&'static [Step]; 4]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Session {
    done: usize,
    sees_the_end: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    sessions: [Session; 4],
    has_ended: bool,
    /// How many commits were written before and after the end.
    commits: [u8; 2],
}

impl Programs {
    /// Whether an open transaction has made one of these steps, and so has its lock.
    fn is_locked(&self, server: &Server, by: &[Step]) -> bool {
        let mut open = self.0.iter().zip(server.sessions).filter(|(steps, it)| it.done < steps.len());
        open.any(|(steps, it)| steps[..it.done].iter().any(|step| by.contains(step)))
    }
}

impl Model for Programs {
    type State = Server;
    /// A session, and whether it is lost.
    type Action = (usize, bool);

    fn init_states(&self) -> Vec<Server> {
        vec![Server::default()]
    }

    fn actions(&self, _: &Server, actions: &mut Vec<(usize, bool)>) {
        actions.extend((0..self.0.len()).flat_map(|place| [(place, false), (place, true)]));
    }

    fn next_state(&self, server: &Server, (place, is_lost): (usize, bool)) -> Option<Server> {
        let (steps, mut next) = (self.0[place], server.clone());
        let session = &mut next.sessions[place];
        let step = *steps.get(session.done)?;
        let conflicts: &[Step] = match step {
            LockRowShare => &[LockExclusive],
            LockExclusive => &[LockExclusive, LockRowShare],
            EndIncarnation => &[EndIncarnation],
            Snapshot | ReadFence | Commit => &[],
        };
        session.done += 1;
        match step {
            _ if is_lost => session.done = steps.len(),
            _ if self.is_locked(server, conflicts) => return None,
            Snapshot => session.sees_the_end = server.has_ended,
            ReadFence if session.sees_the_end => session.done = steps.len(),
            Commit if steps.contains(&EndIncarnation) => next.has_ended = true,
            Commit => next.commits[usize::from(server.has_ended)] += 1,
            LockRowShare | LockExclusive | ReadFence | EndIncarnation => {}
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FENCED, |_, it: &Server| it.commits[1] == 0),
            Property::sometimes("all commit before the end", |_, it: &Server| {
                it.has_ended && it.commits[0] == 3
            }),
        ]
    }
}

#[test]
fn the_table_lock_fences_last_branches() {
    Programs([LAST_BRANCH, LAST_BRANCH, LAST_BRANCH, TAKEOVER])
        .checker()
        .spawn_bfs()
        .join()
        .assert_properties();
}

#[test]
fn each_faulty_variant_is_caught() {
    let variants: [(&[Step], &[Step]); 3] = [
        (&[Snapshot, ReadFence, Commit], TAKEOVER),
        (&[Snapshot, LockRowShare, ReadFence, Commit], TAKEOVER),
        (LAST_BRANCH, &[EndIncarnation, Commit]),
    ];
    for (branch, takeover) in variants {
        let checked = Programs([branch, branch, branch, takeover]).checker().spawn_bfs().join();
        assert!(checked.discovery(FENCED).is_some(), "{branch:?} {takeover:?}");
    }
}
