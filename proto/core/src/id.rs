//! The names of transactions, branches and resources, and of a prepared branch inside a database.
//!
//! Each kind of name has a type of its own, so that they cannot be confused. A name from outside is checked here,
//! once. The name of a prepared branch is written into the text of `PREPARE TRANSACTION`, which takes no bind
//! parameter, so only the strict alphabet prevents SQL injection (`docs/evidence/failures.md`, D12).
//!
//! There is no clock and no random number here: the shell makes the UUIDs.

use std::fmt;
use std::str::FromStr;

use smol_str::SmolStr;
use uuid::Uuid;

use crate::spelling;

/// A name that does not have the form of its kind. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {given:?} is malformed: {rule}")]
pub struct NameError {
    /// What was being parsed, for example `gid`.
    pub kind: &'static str,
    /// The text as it came, cut to 80 characters.
    pub given: String,
    /// The rule that it breaks.
    pub rule: &'static str,
}

impl NameError {
    fn new(kind: &'static str, given: &str, rule: &'static str) -> Self {
        Self { kind, given: given.chars().take(80).collect(), rule }
    }
}

/// Defines a newtype over [`Uuid`] whose text form is lower-case and hyphenated.
macro_rules! uuid_name {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Uuid);

        impl $name {
            /// The all-zero value: sorts before every other and names nothing.
            pub const NIL: Self = Self(Uuid::nil());

            /// Wraps a UUID that the caller has drawn.
            pub const fn from_uuid(uuid: Uuid) -> Self {
                Self(uuid)
            }

            /// The UUID within.
            pub const fn as_uuid(&self) -> &Uuid {
                &self.0
            }

            /// Whether this is [`Self::NIL`].
            pub const fn is_nil(&self) -> bool {
                self.0.is_nil()
            }

            /// Reads the 16 bytes that a message carries.
            ///
            /// # Errors
            /// Any other number of bytes.
            pub fn from_slice(bytes: &[u8]) -> Result<Self, NameError> {
                match <[u8; 16]>::try_from(bytes) {
                    Ok(bytes) => Ok(Self(Uuid::from_bytes(bytes))),
                    Err(_) => {
                        let given = format!("{} bytes", bytes.len());
                        Err(NameError::new($kind, &given, "16 bytes are needed"))
                    }
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.hyphenated().fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                if !matches!(text.len(), 32 | 36) {
                    return Err(NameError::new($kind, text, "a UUID is needed"));
                }
                match Uuid::try_parse(text) {
                    Ok(uuid) => Ok(Self(uuid)),
                    Err(_) => Err(NameError::new($kind, text, "a UUID is needed")),
                }
            }
        }
    };
}

uuid_name!(
    /// One global transaction: a UUID in the layout of version 7, made when it begins. It has version 8 if it
    /// [names a heartbeat](Gid::under_ceiling).
    ///
    /// Gids are sorted by the time inside them, and the floor rises in that order. The time is compared with the
    /// log's clock for two things only: to refuse a new gid that is far from it, and to keep the floor from passing
    /// it (law 6).
    Gid,
    "gid"
);
uuid_name!(
    /// One run of one coordinator process: a row in the log.
    ///
    /// A UUID and not a counter, so that it stays unique if the log is restored to an older state. A row that is
    /// missing counts as ended.
    Incarnation,
    "incarnation"
);
uuid_name!(
    /// One run of one participant process. Only this process has the local transactions that it enlisted, so phase
    /// 1 goes to it alone.
    InstanceId,
    "instance"
);

impl Gid {
    /// The time inside: milliseconds since 1970.
    pub fn millis(&self) -> u64 {
        self.as_uuid().as_u64_pair().0 >> 16
    }

    /// The same gid for a transaction that may have several branches in one database. The declaration is a part of the gid, so that
    /// it reaches every service with the context. It sets the second bit of the UUID's variant, which is 0 in any other gid.
    #[must_use]
    pub const fn with_separate_branches(self) -> Self {
        Self::from_uuid(Uuid::from_u128(self.as_uuid().as_u128() | 0b11 << 62))
    }

    /// Whether it comes from [`Self::with_separate_branches`].
    pub const fn has_separate_branches(&self) -> bool {
        self.as_uuid().as_u128() >> 62 & 0b11 == 0b11
    }

    /// The same gid, with a time of at most `ceiling`. A coordinator tells a ceiling only when its heartbeat for it is durable.
    /// So the gid then names that heartbeat, and a log that lacks it has gone back in time (B21).
    ///
    /// Without a ceiling, or if there is no room between `floor` and it, the gid keeps its time and names no heartbeat.
    #[must_use]
    pub fn under_ceiling(self, ceiling: Option<u64>, floor: Self) -> Self {
        let (millis, version) = match ceiling.filter(|ceiling| *ceiling > floor.millis()) {
            Some(ceiling) => (self.millis().min(ceiling), 8),
            None => (self.millis(), 7),
        };
        let (high, low) = self.as_uuid().as_u64_pair();
        Self::from_uuid(Uuid::from_u64_pair(millis << 16 | version << 12 | high & 0xfff, low))
    }

    /// Whether its time is [under a ceiling](Self::under_ceiling) of its owner.
    pub const fn names_heartbeat(&self) -> bool {
        self.as_uuid().get_version_num() == 8
    }

    /// The greatest value of that millisecond: used as a floor, never for a transaction.
    pub fn last_of(millis: u64) -> Self {
        let millis = millis.min((1 << 48) - 1);
        Self::from_uuid(Uuid::from_u64_pair((millis << 16) | 0xffff, u64::MAX))
    }
}

/// The full name of a global transaction. The pair is never changed (law 10).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId {
    /// The incarnation that owns it: only this one may propose commit.
    pub incarnation: Incarnation,
    /// The transaction itself.
    pub gid: Gid,
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.incarnation, self.gid)
    }
}

impl fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Most branches [for calls](BranchId::for_call) in one transaction. They do not count against the limit of other branches.
pub const CALLS_MAX: usize = 4096;

/// What a [`BranchId`] says about its branch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum BranchKind {
    /// None of the others.
    Plain,
    /// It [takes its locks when it votes](BranchId::working_at_vote).
    WorksAtVote,
    /// Its program can [withdraw](BranchId::withdrawable) it.
    Withdrawable,
    /// Its commit is a call to a [remote system](BranchId::remote).
    Remote,
    /// It is empty, and [stands for a call](BranchId::for_call).
    Call,
    /// It is a [store's](BranchId::of_store), and commits before those of databases.
    Store,
}

/// One branch within its transaction: a random number of the participant that enlists it, or chosen by the
/// application of a one-shot transaction. Written as 16 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId(u64);

impl BranchId {
    /// Wraps a number that the caller has drawn.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The id of a branch that takes its locks only when it is asked to vote. It has the last 40 bits of the number.
    /// Resources with such a branch are asked one after the other, in the order of their names.
    pub const fn working_at_vote(number: u64) -> Self {
        Self(spelling::branch_number(BranchKind::WorksAtVote, number))
    }

    /// Whether it has the form of [`Self::working_at_vote`]. If that is by chance, the branch only votes later.
    pub const fn works_at_vote(self) -> bool {
        matches!(self.kind(), BranchKind::WorksAtVote)
    }

    /// The id of a branch that its program can [withdraw](crate::vote::AbortReason::withdrawal). It has the last 40 bits of the
    /// number.
    pub const fn withdrawable(number: u64) -> Self {
        Self(spelling::branch_number(BranchKind::Withdrawable, number))
    }

    /// Whether it has the form of [`Self::withdrawable`]. If that is by chance, its transaction only aborts later.
    pub const fn is_withdrawable(self) -> bool {
        matches!(self.kind(), BranchKind::Withdrawable)
    }

    /// The withdrawable branch that was begun first, but may enlist after others. It is outermost in the
    /// [commit order](crate::commit_order).
    pub const LATE_ROOT: Self = Self::withdrawable(0);

    /// The id of a branch whose commit is a call to a remote system, and may be slow. It has the last 24 bits of the number.
    /// Such a branch has no place in the [commit order](crate::commit_order), so that no locks wait for it.
    pub const fn remote(number: u64) -> Self {
        Self(spelling::branch_number(BranchKind::Remote, number))
    }

    /// Whether it has the form of [`Self::remote`].
    pub const fn is_remote(self) -> bool {
        matches!(self.kind(), BranchKind::Remote)
    }

    /// The id of an empty branch, which stands for a call that has continued another branch of its resource. It has the last 40
    /// bits of the number. Such a branch votes read-only, has no place in the [commit order](crate::commit_order), and counts
    /// against [`CALLS_MAX`].
    pub const fn for_call(number: u64) -> Self {
        Self(spelling::branch_number(BranchKind::Call, number))
    }

    /// Whether it has the form of [`Self::for_call`]. That can be by chance, so it is no proof that the branch is empty.
    pub const fn is_for_call(self) -> bool {
        matches!(self.kind(), BranchKind::Call)
    }

    /// The id of a branch whose resource takes no locks, and whose readers cannot catch up. It has the last 40 bits of the number.
    /// Such a branch is innermost in the [commit order](crate::commit_order), so that the locks of all others guard it.
    pub const fn of_store(number: u64) -> Self {
        Self(spelling::branch_number(BranchKind::Store, number))
    }

    /// Whether it has the form of [`Self::of_store`]. If that is by chance, the branch only commits earlier.
    pub const fn is_of_store(self) -> bool {
        matches!(self.kind(), BranchKind::Store)
    }

    /// What the id says about its branch.
    pub const fn kind(self) -> BranchKind {
        spelling::branch_kind(self.0)
    }

    /// The number within.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for BranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The digits of a UUID take a fifth of the instructions of `{:016x}`.
        f.write_str(&Uuid::from_u64_pair(0, self.0).simple().encode_lower(&mut [0; 32])[16..])
    }
}

impl fmt::Debug for BranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for BranchId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let rule = "16 lower-case hexadecimal digits are needed";
        let plain = text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        match u64::from_str_radix(text, 16) {
            Ok(number) if plain => Ok(Self(number)),
            _ => Err(NameError::new("branch", text, rule)),
        }
    }
}

/// Whether this is a name in the strict alphabet: `a-z`, `0-9`, `-`, `_`, `.`, the first a letter or a digit.
fn is_plain_name(text: &str, bytes_max: usize) -> bool {
    let mut bytes = text.bytes();
    let first = bytes.next();
    matches!(first, Some(b'a'..=b'z' | b'0'..=b'9'))
        && text.len() <= bytes_max
        && bytes.all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
}

/// Defines a newtype over a short string in the alphabet of `is_plain_name`. Most have at most 23 bytes, which need
/// no allocation.
macro_rules! plain_name {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $bytes_max:literal, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(SmolStr);

        impl $name {
            /// Longest allowed, in bytes.
            pub const BYTES_MAX: usize = $bytes_max;

            /// Checks and wraps a name.
            ///
            /// # Errors
            /// Empty, too long, or a character outside the alphabet.
            pub fn new(text: &str) -> Result<Self, NameError> {
                if is_plain_name(text, Self::BYTES_MAX) {
                    Ok(Self(SmolStr::new(text)))
                } else {
                    Err(NameError::new($kind, text, $rule))
                }
            }

            /// The text within.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }
    };
}

plain_name!(
    /// A resource: one database, or something else that a participant manages. A branch belongs to a resource, not
    /// to the process that opened it.
    ResourceName,
    "resource",
    64,
    "1 to 64 of a-z, 0-9, '-', '_' and '.', the first a letter or digit, are needed"
);
plain_name!(
    /// All coordinators on one decision log. Drawn when the log is made. It is part of the name of every prepared
    /// branch, so that a scan finds only those of its own cluster.
    Cluster,
    "cluster",
    24,
    "1 to 24 of a-z, 0-9, '-', '_' and '.', the first a letter or digit, are needed"
);

/// A branch's name inside its database: `pactum:<cluster>:<incarnation>:<gid>:<branch>`.
///
/// At most 116 bytes in a strict alphabet; `PREPARE TRANSACTION` takes up to 200 (PostgreSQL manual). It has
/// everything that an inquiry needs, so a restarted participant needs no memory of its own (`docs/evidence/failures.md`,
/// C10).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PreparedName {
    /// The cluster whose coordinators decide this branch.
    pub cluster: Cluster,
    /// The transaction.
    pub id: TransactionId,
    /// The branch.
    pub branch: BranchId,
}

impl PreparedName {
    /// The beginning of every name that Pactum gives.
    pub const PREFIX: &'static str = "pactum:";

    /// The prefix that selects one cluster's names in a scan.
    pub fn prefix_of(cluster: &Cluster) -> String {
        format!("{}{cluster}:", Self::PREFIX)
    }
}

impl fmt::Display for PreparedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}:{}:{}:{}",
            Self::PREFIX,
            self.cluster,
            self.id.incarnation.as_uuid().simple(),
            self.id.gid.as_uuid().simple(),
            self.branch
        )
    }
}

impl FromStr for PreparedName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let rule = "pactum:<cluster>:<incarnation>:<gid>:<branch> is needed";
        let malformed = || NameError::new("prepared branch", text, rule);
        let rest = text.strip_prefix(Self::PREFIX).ok_or_else(malformed)?;
        let mut parts = rest.split(':');
        let mut next = || parts.next().ok_or_else(malformed);
        let (cluster, incarnation, gid, branch) = (next()?, next()?, next()?, next()?);
        let name = Self {
            cluster: cluster.parse()?,
            id: TransactionId { incarnation: incarnation.parse()?, gid: gid.parse()? },
            branch: branch.parse()?,
        };
        // Only the exact spelling that we write is ours. Any other branch is left alone.
        if name.to_string() == text { Ok(name) } else { Err(malformed()) }
    }
}

/// The name of a branch for the application and the coordinator. Commit carries the set of them (law 9).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Branch {
    /// The branch within its transaction.
    pub id: BranchId,
    /// Where its work was done.
    pub resource: ResourceName,
    /// The process that holds its local transaction; [`InstanceId::NIL`] for a one-shot branch that was not sent to
    /// an instance yet.
    pub instance: InstanceId,
    /// Whether the resource keeps a marker table, which can be the register if this is the only branch. Set at
    /// enlist from the resource's registration.
    pub marker: bool,
}

impl Branch {
    /// Whether this branch and an earlier one are two local transactions in one database, which do not see each other's changes.
    ///
    /// One process of an SDK continues its local transaction under a new id. At a gateway, whose branches are withdrawable, each id
    /// has its own. A remote system has no local transactions.
    pub fn is_split_from(&self, earlier: &Self) -> bool {
        let is_another =
            self.instance != earlier.instance || self.id != earlier.id && self.id.is_withdrawable();
        self.resource == earlier.resource && is_another && !self.id.is_remote()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> PreparedName {
        PreparedName {
            cluster: Cluster::new("c0ffee").unwrap(),
            id: TransactionId {
                incarnation: Incarnation::from_uuid(Uuid::from_u128(7)),
                gid: Gid::from_uuid(Uuid::from_u128(9)),
            },
            branch: BranchId::new(0xab),
        }
    }

    #[test]
    fn a_prepared_name_reads_back_as_itself_and_stays_under_the_limit() {
        let text = name().to_string();
        assert_eq!(text.parse::<PreparedName>().unwrap(), name());
        let longest = PreparedName { cluster: Cluster::new(&"c".repeat(24)).unwrap(), ..name() };
        assert!(longest.to_string().len() < 200);
    }

    #[test]
    fn a_name_in_any_other_spelling_is_not_ours() {
        let good = name().to_string();
        for bad in [
            good.to_uppercase(),
            format!("{good}:x"),
            format!("{good}'"),
            good.replace("c0ffee", "c0'fee"),
            good.replace("00000000ab", "ab"),
            String::from("pactum:"),
            String::from("other"),
        ] {
            assert!(bad.parse::<PreparedName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn names_outside_the_alphabet_are_refused() {
        for bad in ["", "-a", "A", "a b", "a'b", "é", &"a".repeat(65)] {
            assert!(ResourceName::new(bad).is_err(), "{bad}");
        }
        assert!(ResourceName::new("bank-a.eu_1").is_ok());
    }

    #[test]
    fn a_gid_names_a_heartbeat_only_between_floor_and_ceiling() {
        let at =
            |millis: u64| Gid::from_uuid(Uuid::from_u64_pair(millis << 16 | 0x7abc, 0x8000_0000_0000_0009));
        let read =
            |gid: Gid| (gid.millis(), gid.names_heartbeat(), gid.as_uuid().as_u128() & ((1 << 76) - 1));
        let rest = read(at(0)).2;
        assert_eq!(read(at(50).under_ceiling(Some(60), at(10))), (50, true, rest));
        assert_eq!(read(at(70).under_ceiling(Some(60), at(10))), (60, true, rest));
        assert_eq!(at(70).under_ceiling(Some(60), at(60)), at(70));
        assert_eq!(at(50).under_ceiling(Some(60), at(10)).under_ceiling(None, at(10)), at(50));
    }

    #[test]
    fn a_gid_is_a_uuid_in_one_of_two_spellings() {
        let text = "0199c3d0-0000-7000-8000-000000000001";
        let gid: Gid = text.parse().unwrap();
        assert_eq!(gid.to_string(), text);
        assert_eq!(text.replace('-', "").parse::<Gid>().unwrap(), gid);
        for bad in
            ["", "0199", "{0199c3d0-0000-7000-8000-000000000001}", "zz99c3d0-0000-7000-8000-000000000001"]
        {
            assert!(bad.parse::<Gid>().is_err(), "{bad}");
        }
    }
}
