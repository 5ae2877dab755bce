//! The rows of `pactum bench transfer`: what makes the transfers, and with what it is compared.

use clap::ValueEnum;
use clap::builder::PossibleValue;

/// What makes the transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Pactum, with a process for each part.
    Pactum,
    /// Pactum in one process, with statements that run at the commit.
    OneProcess,
    /// Pactum in one process, with work on sqlx connections.
    OneProcessSqlx,
    /// The same without the commit order.
    Unordered,
    /// Hand-written, with a durable decision before phase 2.
    Safe,
    /// The same, with decisions in groups.
    SafeGrouped,
    /// Hand-written, without a durable decision.
    Unsafe,
    /// One local transaction in one database.
    OneDatabase,
    /// The README's program: the log in the second bank, and work on owned sessions at one bank after the other.
    Readme,
    /// The same with connections that are borrowed from a pool.
    ReadmeBorrowed,
    /// Hand-written, with the decision in the second bank, and work at one bank after the other.
    ReadmeByHand,
    /// The README's program with statements that run at the commit.
    ReadmeAtCommit,
    /// Hand-written, with the decision in the second bank, and work at both banks at once.
    InBankByHand,
}

impl Kind {
    /// All kinds, in the order of a round. Kinds that are compared run close to each other.
    pub const ALL: [Self; 13] = [
        Self::Pactum,
        Self::OneProcess,
        Self::OneProcessSqlx,
        Self::Unordered,
        Self::Safe,
        Self::SafeGrouped,
        Self::Unsafe,
        Self::OneDatabase,
        Self::Readme,
        Self::ReadmeByHand,
        Self::ReadmeBorrowed,
        Self::ReadmeAtCommit,
        Self::InBankByHand,
    ];

    /// The kinds that run on hot rows. Hand-written code that changes both banks at once would never leave a deadlock.
    pub const HOT: [Self; 3] = [Self::Readme, Self::ReadmeByHand, Self::ReadmeAtCommit];

    /// Its name in reports and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pactum => "transfer",
            Self::OneProcess => "one-process",
            Self::OneProcessSqlx => "one-process-sqlx",
            Self::Unordered => "one-process-unordered",
            Self::Safe => "hand-written-safe",
            Self::SafeGrouped => "hand-written-grouped",
            Self::Unsafe => "hand-written-unsafe",
            Self::OneDatabase => "one-database",
            Self::Readme => "readme",
            Self::ReadmeBorrowed => "readme-borrowed",
            Self::ReadmeByHand => "hand-written-readme",
            Self::ReadmeAtCommit => "readme-at-commit",
            Self::InBankByHand => "hand-written-in-bank",
        }
    }

    /// The hand-written code that does the same. `None` unless Pactum makes the transfers.
    pub fn baseline(self, hot: bool) -> Option<Self> {
        match self {
            Self::Pactum | Self::OneProcess | Self::OneProcessSqlx | Self::Unordered => Some(Self::Safe),
            Self::ReadmeAtCommit if !hot => Some(Self::InBankByHand),
            Self::Readme | Self::ReadmeBorrowed | Self::ReadmeAtCommit => Some(Self::ReadmeByHand),
            Self::Safe
            | Self::SafeGrouped
            | Self::Unsafe
            | Self::OneDatabase
            | Self::ReadmeByHand
            | Self::InBankByHand => None,
        }
    }

    /// Whether the decisions are in the second bank's database.
    pub fn decides_in_bank(self) -> bool {
        matches!(
            self,
            Self::Readme
                | Self::ReadmeBorrowed
                | Self::ReadmeByHand
                | Self::ReadmeAtCommit
                | Self::InBankByHand
        )
    }

    /// Databases in each transfer.
    pub fn participants(self) -> u16 {
        if self == Self::OneDatabase { 1 } else { 2 }
    }
}

impl ValueEnum for Kind {
    fn value_variants<'a>() -> &'a [Self] {
        &Self::ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()))
    }
}
