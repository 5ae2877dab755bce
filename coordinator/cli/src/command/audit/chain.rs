//! Checks the audit's chain of hashes, entry by entry, in bounded memory: whether each entry is unchanged and follows
//! the one before, and whether an expected entry is among them.

use std::str::FromStr;

use pactum_proto::audit::{AuditEntry, CHAIN_STEP, verify};
use pactum_proto::error::ErrorCode;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::view::AuditEntryView;

/// The number and hash of an entry, kept from an earlier check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    number: u64,
    hash: String,
}

/// Reads `NUMBER:HASH`.
impl FromStr for Expected {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const HASH_DIGITS: usize = 64;
        let malformed = || "use the form 17:5f3c.., as `audit export` and `audit verify` print it".to_owned();
        let (number, hash) = text.split_once(':').ok_or_else(malformed)?;
        let number = number.parse().ok().filter(|number| *number > 0).ok_or_else(malformed)?;
        if hash.len() != HASH_DIGITS || !hash.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(malformed());
        }
        Ok(Self { number, hash: hash.to_ascii_lowercase() })
    }
}

/// The state of the check.
#[derive(Debug, Default)]
pub(super) struct Chain {
    last: Option<AuditEntry>,
    count: u64,
    /// Those that have not come yet.
    expected: Vec<Expected>,
    /// `NUMBER:HASH` of the last entry of each earlier chain. A log on several servers has several.
    ends: Vec<String>,
    /// The first problem.
    broken: Option<String>,
}

impl Chain {
    /// Starts a check.
    pub(super) fn new(expected: Vec<Expected>) -> Self {
        Self { expected, ..Self::default() }
    }

    /// Checks the next entry. After a problem it continues, so that an export is complete.
    pub(super) fn add(&mut self, view: &AuditEntryView) {
        let entry = match AuditEntry::try_from(view) {
            Ok(entry) => entry,
            Err(error) => return self.breaks(error.to_string()),
        };
        let number = entry.number;
        if let Err(broken) = verify([&entry].into_iter(), self.last.as_ref()) {
            self.breaks(format!("entry {number}: {}", broken.why));
        }
        let ended = self.last.as_ref().filter(|last| last.number / CHAIN_STEP != number / CHAIN_STEP);
        self.ends.extend(ended.filter(|_| self.broken.is_none()).map(named));
        let met: Vec<_> = self.expected.extract_if(.., |expected| expected.number == number).collect();
        for expected in met {
            if expected.hash != view.hash {
                let text =
                    format!("entry {number} has the hash {}, not the expected {}", view.hash, expected.hash);
                self.breaks(text);
            }
        }
        self.last = Some(entry);
        self.count += 1;
    }

    /// How many entries there are. A log on several servers has gaps between the numbers of their chains.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The last entry of each chain, as `--expect` takes them.
    pub(super) fn to_keep(&self) -> String {
        self.ends.iter().cloned().chain(self.last.as_ref().map(named)).collect::<Vec<_>>().join(",")
    }

    /// Ends the check. Returns the last number and its hash in hexadecimal digits. The number is 0 if there are no
    /// entries.
    pub(super) fn end(self) -> Result<(u64, String), Failure> {
        let (number, hash) = match &self.last {
            None => (0, String::new()),
            Some(last) => (last.number, format!("{:?}", last.hash)),
        };
        let cut_off = self.expected.first().map(|expected| {
            format!(
                "entry {} is expected, and the last one is {number}: the end was cut off",
                expected.number
            )
        });
        match self.broken.or(cut_off) {
            None => Ok((number, hash)),
            Some(broken) => Err(Failure::new(Exit::Failed, "the audit is damaged")
                .cause(broken)
                .code(ErrorCode::AuditBroken)),
        }
    }

    /// Records a problem. Only the first one is kept, because later ones may follow from it.
    fn breaks(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }
}

fn named(entry: &AuditEntry) -> String {
    format!("{}:{:?}", entry.number, entry.hash)
}

#[cfg(test)]
mod tests {
    use pactum_proto::audit::{AuditDraft, AuditHash, AuditKind};
    use pactum_proto::v1;

    use super::*;

    fn entries(count: u64) -> Vec<AuditEntryView> {
        entries_after(0, count)
    }

    fn entries_after(start: u64, count: u64) -> Vec<AuditEntryView> {
        let mut previous = AuditHash::default();
        (start + 1..=start + count)
            .map(|number| {
                let draft = AuditDraft {
                    kind: if number % 2 == 1 { AuditKind::Begun } else { AuditKind::Done },
                    begun: (number % 2 == 0).then(|| number - 1),
                    who: "ops".into(),
                    origin: "test".into(),
                    act: "resolve".into(),
                    target: "0199".into(),
                    reason: format!("reason {number}"),
                    plan: String::new(),
                    before: "{}".into(),
                    after: String::new(),
                    result: String::new(),
                    incarnation: None,
                };
                let entry = AuditEntry::link(number, 1_700_000_000_000_000, draft, previous);
                previous = entry.hash;
                AuditEntryView::from(v1::AuditEntry::from(entry))
            })
            .collect()
    }

    fn verdict(entries: &[AuditEntryView], expected: Option<&str>) -> Result<(u64, String), String> {
        let mut chain = Chain::new(
            expected.iter().flat_map(|all| all.split(',')).map(|text| text.parse().unwrap()).collect(),
        );
        for entry in entries {
            chain.add(entry);
        }
        chain.end().map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_whole_chain_tells_its_last_number_and_hash() {
        let entries = entries(4);
        assert_eq!(verdict(&entries, None), Ok((4, entries[3].hash.clone())));
        assert_eq!(verdict(&[], None), Ok((0, String::new())));
        let kept = format!("3:{}", entries[2].hash);
        assert_eq!(verdict(&entries, Some(&kept)).unwrap().0, 4, "it has grown since");
    }

    #[test]
    fn a_chain_that_is_missing_shows_against_what_was_kept() {
        let entries = [entries(2), entries_after(CHAIN_STEP, 2)].concat();
        let mut chain = Chain::default();
        for entry in &entries {
            chain.add(entry);
        }
        let kept = chain.to_keep();
        assert!(verdict(&entries, Some(&kept)).is_ok());
        assert!(verdict(&entries[2..], Some(&kept)).unwrap_err().contains("entry 2 is expected"));
    }

    /// Tries all ways to tamper with the audit. Each must be detected.
    #[test]
    fn every_change_removal_and_insertion_is_found() {
        let whole = entries(5);
        let changed = |change: fn(&mut AuditEntryView)| {
            let mut entries = whole.clone();
            change(&mut entries[2]);
            entries
        };
        let mut removed = whole.clone();
        removed.remove(2);
        let mut swapped = whole.clone();
        swapped.swap(2, 3);
        let mut repeated = whole.clone();
        repeated.insert(3, whole[2].clone());
        // This entry was rewritten and has a valid hash, but the next one does not follow it.
        let mut rewritten = whole.clone();
        let mut forged = AuditEntry::try_from(&whole[2]).unwrap();
        forged.draft.reason = "another".into();
        let forged = AuditEntry::link(3, forged.at_microseconds, forged.draft, forged.previous);
        rewritten[2].reason = "another".into();
        rewritten[2].hash = format!("{:?}", forged.hash);
        for (what, entries) in [
            ("was changed", changed(|entry| entry.reason.push('!'))),
            ("was changed", changed(|entry| entry.at_microseconds += 1)),
            ("was changed", changed(|entry| entry.who = "somebody".into())),
            ("was changed", changed(|entry| entry.begun = Some(1))),
            ("kind cannot be read", changed(|entry| entry.kind = "nothing".into())),
            ("hash cannot be read", changed(|entry| entry.hash.clear())),
            ("entries before it are missing", removed),
            ("entries before it are missing", swapped),
            ("comes twice", repeated),
            ("does not follow the entry before it", rewritten),
            ("entries before it are missing", whole[1..].to_vec()),
        ] {
            let said = verdict(&entries, None).unwrap_err();
            assert!(said.contains(what) && said.contains("PACTUM-0046"), "{what}: {said}");
        }
    }

    #[test]
    fn an_end_that_was_cut_off_shows_against_what_was_kept() {
        let entries = entries(5);
        let kept = format!("5:{}", entries[4].hash);
        assert!(verdict(&entries[..4], None).is_ok(), "nothing shows it from inside");
        assert!(verdict(&entries[..4], Some(&kept)).unwrap_err().contains("cut off"));
        assert!(verdict(&[], Some(&kept)).unwrap_err().contains("cut off"));
        let other = format!("5:{}", "0".repeat(64));
        assert!(verdict(&entries, Some(&other)).unwrap_err().contains("not the expected"));
    }

    #[test]
    fn what_is_expected_is_a_number_and_a_hash() {
        let hash = "A".repeat(64);
        assert_eq!(format!("7:{hash}").parse::<Expected>(), Ok(Expected { number: 7, hash: "a".repeat(64) }));
        for bad in ["", "7", "7:", &hash, &format!("0:{hash}"), &format!("x:{hash}"), &format!("7:{hash}0")] {
            assert!(bad.parse::<Expected>().is_err(), "{bad}");
        }
    }
}
