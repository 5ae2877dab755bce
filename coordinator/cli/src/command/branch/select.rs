//! Finds the prepared branches that match an id on the command line.

use pactum_coordinator::given_id::GivenId;
use pactum_core::id::{Gid, PreparedName};
use pactum_proto::error::ErrorCode;

use super::plan::Known;
use super::scan::Prepared;
use crate::exit::Exit;
use crate::failure::Failure;

/// An id from the command line: a gid, a part of one, or the full name of a prepared branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meant {
    /// One branch.
    Name(PreparedName),
    /// All branches of a transaction in this database.
    Transaction(GivenId),
}

impl Meant {
    /// Parses an id.
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if let Ok(name) = text.parse() {
            return Ok(Self::Name(name));
        }
        if let Ok(id) = text.parse() {
            return Ok(Self::Transaction(id));
        }
        Err(Failure::usage(format!("{text:?} is not a gid, a part of one, or the name of a branch")).next(
            "give a gid, its beginning or end (at least 4 digits), or a name from pactum branch list -o json",
        ))
    }

    /// Whether the id matches this branch.
    pub(super) fn fits(&self, name: &PreparedName) -> bool {
        match self {
            Self::Name(meant) => meant == name,
            Self::Transaction(id) => id.fits(name.id.gid),
        }
    }

    /// The indexes of the matching branches. They all belong to one transaction.
    ///
    /// # Errors
    /// The id matches several transactions.
    pub(super) fn among(&self, found: &[(Prepared, Known)]) -> Result<Vec<usize>, Failure> {
        let fits =
            |(place, (branch, _)): (usize, &(Prepared, Known))| self.fits(&branch.name).then_some(place);
        let places: Vec<usize> = found.iter().enumerate().filter_map(fits).collect();
        let mut gids: Vec<Gid> = places.iter().map(|place| found[*place].0.name.id.gid).collect();
        gids.sort_unstable();
        gids.dedup();
        if gids.len() > 1 {
            let named: Vec<String> = gids.iter().take(8).map(ToString::to_string).collect();
            return Err(Failure::new(Exit::Refused, format!("{self} matches {} transactions", gids.len()))
                .cause(named.join(", "))
                .code(ErrorCode::AmbiguousGid));
        }
        Ok(places)
    }
}

impl std::fmt::Display for Meant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Transaction(id) => id.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_is_meant_by_its_name_its_gid_or_a_part_of_that() {
        let name: PreparedName =
            "pactum:c:00000000000000000000000000000001:0199c3d0000070008000000000000002:0000000000000003"
                .parse()
                .unwrap();
        for text in [
            name.to_string().as_str(),
            "0199c3d0-0000-7000-8000-000000000002",
            "0199c3d0000070008000000000000002",
            "0199",
            "0199C3D0-0000",
            "00000002",
            "0199c3..000002",
            name.id.to_string().as_str(),
            "00000000000000000000000000000001-0199c3d0000070008000000000000002",
        ] {
            assert!(Meant::parse(text).unwrap().fits(&name), "{text}");
        }
        assert!(!Meant::parse("0003").unwrap().fits(&name));
        for text in ["", "019", "xyzw", "pactum:c:1:2:3", "0199'"] {
            assert!(Meant::parse(text).is_err(), "{text}");
        }
    }
}
