//! Which messages must arrive in which states of their receiver, and which never do.
//!
//! A full run must meet each required pair a hundred times. Rare pairs need several accidents at once, and
//! have no minimum. If any other pair is met, the core or this list is wrong.

use pactum_core_checked::coordinator::Coordinator;
use pactum_core_checked::participant::Participant;

use super::pairs_at_coordinators::AT_COORDINATORS;
use super::pairs_at_participants::AT_PARTICIPANTS;
use super::world::encounters::{TO_COORDINATOR, TO_PARTICIPANT, Table};

/// One message, and the states in which it arrives.
pub(crate) struct Row {
    pub(crate) message: &'static str,
    pub(crate) required: &'static [&'static str],
    pub(crate) rare: &'static [&'static str],
    /// Why it never arrives in any other state.
    pub(crate) never_because: &'static str,
}

/// How often each pair was met.
#[derive(Debug, Default)]
pub(crate) struct Pairs(pub(crate) Box<Table>);

impl Pairs {
    pub(crate) fn add(&mut self, other: &Self) {
        fn sum<const STATES: usize>(rows: &mut [[u64; STATES]], others: &[[u64; STATES]]) {
            for (count, more) in rows.as_flattened_mut().iter_mut().zip(others.as_flattened()) {
                *count += more;
            }
        }
        sum(&mut self.0.at_coordinators, &other.0.at_coordinators);
        sum(&mut self.0.at_participants, &other.0.at_participants);
    }

    /// How many pairs are required.
    pub(crate) fn required() -> u64 {
        AT_COORDINATORS.iter().chain(&AT_PARTICIPANTS).map(|row| row.required.len() as u64).sum()
    }

    /// Each pair of a message and a state, and how often it was met.
    fn counts(&self) -> impl Iterator<Item = (&'static Row, &'static str, u64)> {
        fn of<const STATES: usize>(
            rows: &'static [Row],
            states: [&'static str; STATES],
            table: &[[u64; STATES]],
        ) -> impl Iterator<Item = (&'static Row, &'static str, u64)> {
            let pairs = rows.iter().flat_map(move |row| states.map(|state| (row, state)));
            pairs.zip(table.as_flattened()).map(|((row, state), count)| (row, state, *count))
        }
        let at_coordinators = of(&AT_COORDINATORS, Coordinator::STATES, &self.0.at_coordinators);
        at_coordinators.chain(of(&AT_PARTICIPANTS, Participant::STATES, &self.0.at_participants))
    }

    /// Fails if a message has arrived in a state in which it should never arrive.
    pub(crate) fn check_possible(&self) -> Result<(), String> {
        for (row, state, count) in self.counts() {
            if count > 0 && !row.required.contains(&state) && !row.rare.contains(&state) {
                return Err(format!("{} met \"{state}\", but {}", row.message, row.never_because));
            }
        }
        Ok(())
    }

    /// Prints how often each pair was met. Returns the smallest count of a required pair, and the required pairs
    /// that were met fewer than `least` times.
    pub(crate) fn judge(&self, least: u64) -> (u64, Vec<String>) {
        let mut wrong = Vec::new();
        let mut smallest = u64::MAX;
        for (row, state, count) in self.counts() {
            println!("met: {} | {state} | {count}", row.message);
            if row.required.contains(&state) {
                smallest = smallest.min(count);
                if count < least {
                    wrong.push(format!("{} met \"{state}\" {count} times, fewer than {least}", row.message));
                }
            }
        }
        (smallest, wrong)
    }
}

/// The rows have the order of the table that counts the pairs. Each row names existing states, and none twice.
#[test]
fn the_lists_of_pairs_name_existing_states_once() {
    assert_eq!(AT_COORDINATORS.map(|row| row.message), TO_COORDINATOR);
    assert_eq!(AT_PARTICIPANTS.map(|row| row.message), TO_PARTICIPANT);
    for (rows, states) in
        [(&AT_COORDINATORS[..], &Coordinator::STATES[..]), (&AT_PARTICIPANTS[..], &Participant::STATES[..])]
    {
        for row in rows {
            let mut named: Vec<_> = row.required.iter().chain(row.rare).collect();
            assert!(named.iter().all(|name| states.contains(name)), "{}", row.message);
            named.sort_unstable();
            named.dedup();
            assert_eq!(named.len(), row.required.len() + row.rare.len(), "{}", row.message);
        }
    }
}
