//! What the scheduler asks of the database, and what it gets.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use uuid::Uuid;

use crate::sink::Outgoing;

/// The most rows, and about the most bytes, of one read. The rows can fill the default window of a broker.
pub(crate) const ROWS: u16 = 2000;
pub(crate) const BYTES_MAX: u32 = 8 << 20;

/// A row's position and id.
pub(crate) type RowId = (i64, Uuid);

/// Names a key or a lane. Two with the same hash only wait for each other. It has no random seed, so that a simulation can be
/// repeated.
pub(super) fn hash(name: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}

/// For maps of such names, which need no second hash.
pub(super) type Hasher = BuildHasherDefault<Hashed>;

#[derive(Default)]
pub(super) struct Hashed(u64);

impl std::hash::Hasher for Hashed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = hash(bytes);
    }

    fn write_u64(&mut self, name: u64) {
        self.0 = name;
    }
}

/// What to do at the database, in this order.
#[derive(Default)]
pub(crate) struct Exchange {
    pub(crate) deletes: Vec<RowId>,
    /// By their positions.
    pub(crate) holds: BTreeMap<i64, Hold>,
    pub(crate) read: Option<Read>,
}

/// Why a message holds its key.
pub(crate) struct Hold {
    pub(crate) row: RowId,
    pub(crate) why: String,
    /// `None`: it is [rejected](crate::rejected).
    pub(crate) pause: Option<Duration>,
    /// To be added.
    pub(crate) attempts: i32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    /// The messages that are not held, and whose key is not, by position.
    #[default]
    New,
    /// Those that are held and due, longest due first.
    Held,
}

/// Asks for the first messages of a source, except for these.
#[derive(Default)]
pub(crate) struct Read {
    pub(crate) source: Source,
    pub(crate) rows_max: u16,
    /// In any order. The exchange sorts them in its own task, so that the sorting delays no call.
    pub(crate) positions: Vec<i64>,
    pub(crate) keys: Vec<String>,
    /// A message that is left out for its topic hides the later ones of its key.
    pub(crate) topics: Vec<String>,
}

/// The result of a read.
pub(crate) struct Rows {
    pub(crate) source: Source,
    pub(crate) due: Vec<Due>,
    /// There may be more.
    pub(crate) is_full: bool,
    pub(crate) took: Duration,
}

/// A message that was read.
pub(crate) struct Due {
    pub(crate) row: RowId,
    pub(crate) attempts: u32,
    pub(crate) age: Duration,
    pub(crate) message: Outgoing,
    pub(crate) obstacle: Option<Obstacle>,
}

/// Why a message cannot be sent now.
pub(crate) struct Obstacle {
    pub(crate) why: String,
    /// Only an operator can help.
    pub(crate) is_final: bool,
}

impl Due {
    /// A message without a key has one of its own.
    pub(super) fn key(&self) -> u64 {
        hash(self.message.key.as_ref().ok_or(self.row.0))
    }

    /// One for the message, and one for each 8 KiB.
    pub(super) fn weight(&self) -> usize {
        let headers = self.message.headers.iter().map(|(name, value)| name.len() + value.len() + 64);
        1 + (self.message.body.len() + headers.sum::<usize>()) / 8192
    }
}
