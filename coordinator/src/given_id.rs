//! Reads the id of a transaction in every spelling that Pactum prints. The command, the console and the HTTP calls all
//! use this.
//!
//! | Printed by | Spelling |
//! |---|---|
//! | the command, the console, the Python SDK | `GID` |
//! | tables | `BEGINNING..END`, `BEGINNING…END` or `..END` of the gid |
//! | the Rust SDK, log lines | `INCARNATION/GID` |
//! | the HTTP calls | `INCARNATION-GID` |
//! | the header `pactum-context` | `INCARNATION-GID-MILLISECONDS` |
//! | databases | `pactum:CLUSTER:INCARNATION:GID:BRANCH` |

use std::fmt;
use std::str::FromStr;

use pactum_core::id::{Gid, PreparedName, TransactionId};

/// Fewer digits than this match too many transactions.
const DIGITS_MIN: usize = 4;

/// The digits of a gid, and of an incarnation.
const DIGITS: usize = 32;

/// An id as a person or a program gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GivenId {
    /// A gid with its owner.
    Whole(TransactionId),
    /// A gid alone.
    Gid(Gid),
    /// The beginning or the end of a gid, in lower-case digits.
    Part(String),
    /// The beginning and the end of a gid, in lower-case digits.
    Ends(String, String),
}

/// A text is no id in any spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a transaction's id as Pactum prints it is needed, or 4 to 32 hexadecimal digits of its gid")]
pub struct NoId;

impl GivenId {
    /// The gid, if all of it was given.
    pub fn gid(&self) -> Option<Gid> {
        match self {
            Self::Whole(id) => Some(id.gid),
            Self::Gid(gid) => Some(*gid),
            Self::Part(_) | Self::Ends(..) => None,
        }
    }

    /// Whether it may mean this gid.
    pub fn fits(&self, gid: Gid) -> bool {
        let digits = gid.as_uuid().simple().to_string();
        match self {
            Self::Whole(_) | Self::Gid(_) => self.gid() == Some(gid),
            Self::Part(part) => digits.starts_with(part) || digits.ends_with(part),
            Self::Ends(beginning, end) => digits.starts_with(beginning) && digits.ends_with(end),
        }
    }
}

impl FromStr for GivenId {
    type Err = NoId;

    fn from_str(text: &str) -> Result<Self, NoId> {
        let text = text.trim().trim_start_matches("..");
        if let Ok(name) = text.parse::<PreparedName>() {
            return Ok(Self::Whole(name.id));
        }
        if let Some((incarnation, gid)) = halves(text)
            && let (Ok(incarnation), Ok(gid)) = (incarnation.parse(), gid.parse())
        {
            return Ok(Self::Whole(TransactionId { incarnation, gid }));
        }
        // A gateway's receipt: a context, and its branches.
        if let Some(Ok((id, _))) =
            text.split_once('/').map(|(context, _)| pactum_proto::headers::parse_context(context))
        {
            return Ok(Self::Whole(id));
        }
        if let Some((beginning, end)) = text.split_once("..").or_else(|| text.split_once('…')) {
            return Ok(Self::Ends(digits(beginning)?, digits(end)?));
        }
        let digits = digits(text)?;
        Ok(digits.parse().map_or(Self::Part(digits), Self::Gid))
    }
}

impl fmt::Display for GivenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(id) => id.gid.fmt(f),
            Self::Gid(gid) => gid.fmt(f),
            Self::Part(part) => f.write_str(part),
            Self::Ends(beginning, end) => write!(f, "{beginning}..{end}"),
        }
    }
}

/// The places of the incarnation and the gid, if the text has the form of a whole id.
fn halves(text: &str) -> Option<(&str, &str)> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('/').or_else(|| match text.split('-').collect::<Vec<_>>()[..] {
        [incarnation, gid] => Some((incarnation, gid)),
        [incarnation, gid, time_left] if is_number(time_left) => Some((incarnation, gid)),
        _ => None,
    })
}

/// Digits of a gid, without hyphens and in lower case.
fn digits(text: &str) -> Result<String, NoId> {
    let digits = text.replace('-', "").to_ascii_lowercase();
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hex && (DIGITS_MIN..=DIGITS).contains(&digits.len()) { Ok(digits) } else { Err(NoId) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_whole_or_refused() {
        let (owner, gid) = ("0199c3d0aaaa70008000000000000001", "0199c3d0bbbb70008000000000abcdef");
        let id = TransactionId { incarnation: owner.parse().unwrap(), gid: gid.parse().unwrap() };
        for text in [
            id.to_string(),
            format!(" {owner}-{gid}\n"),
            format!("{owner}-{gid}-30000").to_uppercase(),
            format!("{owner}-{gid}-0/orders:1,stock:2"),
            format!("pactum:c:{owner}:{gid}:0000000000000003"),
        ] {
            assert_eq!(text.parse(), Ok(GivenId::Whole(id)), "{text}");
        }
        for text in [
            gid,
            &id.gid.to_string(),
            "0199C3D0-BBBB",
            "abcdef",
            "..abcdef",
            "0199c3..abcdef",
            "0199c3…abcdef",
        ] {
            assert!(text.parse::<GivenId>().unwrap().fits(id.gid), "{text}");
        }
        for text in [owner, "bbbb", "0199c4..abcdef"] {
            assert!(!text.parse::<GivenId>().unwrap().fits(id.gid), "{text}");
        }
        for text in
            ["", "019", "xyzw", "0199c3..", "0199/abcd", &format!("{owner}-{gid}-x"), &format!("{gid}0")]
        {
            assert_eq!(text.parse::<GivenId>(), Err(NoId), "{text}");
        }
    }
}
