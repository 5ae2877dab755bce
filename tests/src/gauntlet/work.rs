//! What a bank is asked to do for a leg: in which way, and with which flaw. A transfer with a flaw must be refused.

use super::ledger::{IN_POSTGRES, Leg};

/// How a bank takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// On a connection to PostgreSQL.
    Connection,
    /// With statements that run at the commit.
    AtCommit,
    /// On a connection to MariaDB. In a run with gateways, it leads through one.
    Mariadb,
    /// In an ordinary transaction of PostgreSQL through a gateway.
    Gateway,
}

impl Way {
    const ALL: [Self; 4] = [Self::Connection, Self::AtCommit, Self::Mariadb, Self::Gateway];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::AtCommit => "at-commit",
            Self::Mariadb => "mariadb",
            Self::Gateway => "gateway",
        }
    }

    /// Whether the bank with this index has it.
    pub(crate) fn is_at(self, bank: usize) -> bool {
        (self == Self::Mariadb) == (bank >= IN_POSTGRES)
    }
}

/// What goes wrong after the leg's change was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// The bank's program returns an error.
    Frozen,
    /// A statement fails. On a connection to PostgreSQL the program ignores that.
    Error,
    /// A statement changes no row, and must change one.
    WrongCount,
    /// A deferred constraint is violated.
    Deferred,
    /// A lease is checked that another holder has taken. The program ignores the answer.
    LostLease,
}

impl Flaw {
    /// Each flaw on each way that has it. Only statements have a count of rows, and only PostgreSQL has deferred
    /// constraints and leases.
    pub(crate) const ON_WAYS: [(Way, Self); 10] = [
        (Way::Connection, Self::Frozen),
        (Way::AtCommit, Self::Error),
        (Way::Mariadb, Self::Frozen),
        (Way::Connection, Self::Error),
        (Way::AtCommit, Self::WrongCount),
        (Way::Connection, Self::Deferred),
        (Way::AtCommit, Self::Deferred),
        (Way::Mariadb, Self::Error),
        (Way::Connection, Self::LostLease),
        (Way::AtCommit, Self::LostLease),
    ];

    /// The same in a run with gateways.
    pub(crate) const WITH_GATEWAYS: [(Way, Self); 5] = [
        (Way::Gateway, Self::Frozen),
        (Way::Mariadb, Self::Frozen),
        (Way::Gateway, Self::Error),
        (Way::Gateway, Self::Deferred),
        (Way::Mariadb, Self::Error),
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Frozen => "frozen",
            Self::Error => "error",
            Self::WrongCount => "wrong-count",
            Self::Deferred => "deferred",
            Self::LostLease => "lost-lease",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::ON_WAYS.into_iter().map(|(_, flaw)| flaw).find(|flaw| flaw.name() == text)
    }

    /// Whether this flaw is the reason of an abort, and not one of the faults of the run.
    pub(crate) fn is_named_in(self, reason: &str) -> bool {
        let words: &[&str] = match self {
            Self::Frozen => &["frozen"],
            Self::Error => &["missing", "had failed"],
            Self::WrongCount => &["0 rows"],
            Self::Deferred => &["once_id_key"],
            Self::LostLease => &["lease is lost"],
        };
        words.iter().any(|word| reason.contains(word))
    }
}

/// The request to a bank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Work {
    pub(crate) way: Way,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) leg: Leg,
}

impl Work {
    pub(crate) fn text(&self) -> String {
        format!("{} {} {}", self.way.name(), self.flaw.map_or("-", Flaw::name), self.leg.text())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(3, ' ');
        let (way, flaw, leg) = (words.next()?, words.next()?, words.next()?);
        let way = Way::ALL.into_iter().find(|known| known.name() == way)?;
        let flaw = if flaw == "-" { None } else { Some(Flaw::parse(flaw)?) };
        Some(Self { way, flaw, leg: Leg::parse(leg)? })
    }
}
