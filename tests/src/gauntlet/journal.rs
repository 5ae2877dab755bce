//! An application's journal: what it requested, and how it was answered.
//!
//! Each event is one line, written at once into a file that outlives the process. So requests of a killed application
//! are known, although their answers are not. The lines are:
//!
//! ```text
//! B KEY i|s BANK ACCOUNT AMOUNT BANK ACCOUNT AMOUNT   a transfer begins: interactive, or one-shot
//! F KEY FLAW                                          it has this flaw, and must be refused
//! C KEY INCARNATION GID BRANCH,…|-                    the application is about to request the commit
//! A KEY c|a|e|u INCARNATION|- GID|- TIME TEXT         the answer: committed, aborted,
//!                                                     an error that says it did not happen, unknown
//! R KEY KIND                                          it was refused for its flaw
//! Q KEY c|a|u                                         the answer to a later question
//! ```

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use pactum::{Branch, TransactionId};
use parking_lot::Mutex;

use super::ledger::Leg;
use super::work::Flaw;

/// The file's name, inside the application's directory.
const NAME: &str = "journal";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The application calls both banks, and then requests the commit.
    Interactive,
    /// One request holds everything.
    OneShot,
}

/// The answer to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    Committed,
    /// Also if the application itself aborted it.
    Aborted,
    /// An error which says that nothing happened.
    Refused,
    /// Nothing definite.
    Unknown,
}

impl Told {
    fn letter(self) -> char {
        match self {
            Self::Committed => 'c',
            Self::Aborted => 'a',
            Self::Refused => 'e',
            Self::Unknown => 'u',
        }
    }

    fn read(text: &str) -> Option<Self> {
        Some(match text {
            "c" => Self::Committed,
            "a" => Self::Aborted,
            "e" => Self::Refused,
            "u" => Self::Unknown,
            _ => return None,
        })
    }
}

/// A transfer, as its application saw it.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) key: String,
    pub(crate) shape: Shape,
    /// The index of a bank, and what to change there. One leg at each of two banks.
    pub(crate) legs: Vec<(usize, Leg)>,
    /// Why it must be refused.
    pub(crate) flaw: Option<Flaw>,
    /// The transaction, as far as the application knew it.
    pub(crate) id: Option<TransactionId>,
    /// The branches that the request to commit named.
    pub(crate) branches: Vec<Branch>,
    /// Whether the commit was requested.
    pub(crate) asked: bool,
    /// `None`: the application was killed before it was answered.
    pub(crate) told: Option<Told>,
    /// When it was answered, in milliseconds since 1970.
    pub(crate) told_at: u64,
    /// Answers to later questions.
    pub(crate) told_later: Vec<Told>,
    /// The text of the answer.
    pub(crate) text: String,
}

impl Transfer {
    pub(crate) fn new(key: String, shape: Shape, legs: Vec<(usize, Leg)>) -> Self {
        Self {
            key,
            shape,
            legs,
            flaw: None,
            id: None,
            branches: Vec::new(),
            // A one-shot transaction is itself a request to commit.
            asked: shape == Shape::OneShot,
            told: None,
            told_at: 0,
            told_later: Vec::new(),
            text: String::new(),
        }
    }
}

/// An open journal.
#[derive(Debug)]
pub(crate) struct Journal(Mutex<File>);

impl Journal {
    /// Appends to the journal of earlier processes of the application.
    pub(crate) fn open(directory: &Path) -> std::io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(directory.join(NAME))?;
        Ok(Self(Mutex::new(file)))
    }

    fn write(&self, line: &str) {
        let mut file = self.0.lock();
        file.write_all(format!("{line}\n").as_bytes())
            .expect("the journal can be written: is the disk full?");
    }

    pub(crate) fn begun(&self, transfer: &Transfer) {
        let shape = if transfer.shape == Shape::OneShot { 's' } else { 'i' };
        let legs: Vec<String> = transfer
            .legs
            .iter()
            .map(|(bank, leg)| format!("{bank} {} {}", leg.account, leg.amount))
            .collect();
        self.write(&format!("B {} {shape} {}", transfer.key, legs.join(" ")));
        if let Some(flaw) = transfer.flaw {
            self.write(&format!("F {} {}", transfer.key, flaw.name()));
        }
    }

    /// `kind` names the sort of application, the way and the flaw.
    pub(crate) fn refused(&self, key: &str, kind: &str) {
        self.write(&format!("R {key} {kind}"));
    }

    pub(crate) fn asked(&self, key: &str, id: TransactionId, branches: &[Branch]) {
        let names: Vec<String> = branches.iter().map(crate::role::name_branch).collect();
        let names = if names.is_empty() { "-".into() } else { names.join(",") };
        self.write(&format!("C {key} {} {} {names}", id.incarnation, id.gid));
    }

    pub(crate) fn answered(&self, key: &str, told: Told, id: Option<TransactionId>, text: &str) {
        let id = id.map_or_else(|| "- -".into(), |id| format!("{} {}", id.incarnation, id.gid));
        let text = text.replace(['\n', '\r'], " ");
        self.write(&format!("A {key} {} {id} {} {text}", told.letter(), now()));
    }

    pub(crate) fn asked_again(&self, key: &str, told: Told) {
        self.write(&format!("Q {key} {}", told.letter()));
    }
}

/// Milliseconds since 1970. All processes of a run have the same clock.
pub(crate) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Counts transfers in journals that are still being written.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    pub(crate) begun: u64,
    /// Those whose application was told so.
    pub(crate) committed: u64,
    /// Those that were refused for their flaw, by kind.
    pub(crate) refusals: BTreeMap<String, u64>,
    /// How many bytes of each journal are counted.
    positions: HashMap<PathBuf, u64>,
}

impl Follower {
    /// Counts the whole lines that are new in a journal.
    pub(crate) fn read_on(&mut self, directory: &Path) -> std::io::Result<()> {
        let mut file = match File::open(directory.join(NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        let (position, mut new) = (self.positions.entry(directory.to_owned()).or_default(), Vec::new());
        file.seek(SeekFrom::Start(*position))?;
        file.read_to_end(&mut new)?;
        for line in new.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
            *position += line.len() as u64;
            let line = String::from_utf8_lossy(line);
            let mut words = line.trim_end().split(' ');
            match (words.next(), words.nth(1)) {
                (Some("B"), _) => self.begun += 1,
                (Some("A"), Some(told)) if Told::read(told) == Some(Told::Committed) => self.committed += 1,
                (Some("R"), Some(kind)) => *self.refusals.entry(kind.to_owned()).or_default() += 1,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Reads a journal. If the last line was cut short by a kill, it is left out.
pub(crate) fn read(directory: &Path) -> anyhow::Result<Vec<Transfer>> {
    let text = std::fs::read_to_string(directory.join(NAME)).unwrap_or_default();
    parse(&text)
}

fn parse(text: &str) -> anyhow::Result<Vec<Transfer>> {
    let mut transfers: Vec<Transfer> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    for line in whole.lines() {
        let malformed = || anyhow::anyhow!("a journal holds the line {line:?}");
        let mut words = line.splitn(7, ' ');
        let mut word = || words.next().ok_or_else(malformed);
        let (kind, key) = (word()?, word()?);
        if kind == "B" {
            let shape = if word()? == "s" { Shape::OneShot } else { Shape::Interactive };
            let numbers: Vec<i64> = line
                .split(' ')
                .skip(3)
                .map(str::parse)
                .collect::<Result<_, _>>()
                .map_err(|_bad| malformed())?;
            let legs = numbers.as_chunks::<3>().0.iter().map(|leg| {
                let (bank, account) = (usize::try_from(leg[0])?, i32::try_from(leg[1])?);
                Ok((bank, Leg { key: key.to_owned(), account, amount: leg[2] }))
            });
            let legs = legs.collect::<anyhow::Result<_>>()?;
            places.insert(key.to_owned(), transfers.len());
            transfers.push(Transfer::new(key.to_owned(), shape, legs));
            continue;
        }
        let place = *places.get(key).ok_or_else(malformed)?;
        let transfer = &mut transfers[place];
        match kind {
            "C" => {
                transfer.id = read_id(word()?, word()?);
                let names = word()?;
                let names = names.split(',').filter(|name| *name != "-");
                transfer.branches =
                    names.map(crate::role::read_branch).collect::<Option<_>>().ok_or_else(malformed)?;
                transfer.asked = true;
            }
            "A" => {
                transfer.told = Some(Told::read(word()?).ok_or_else(malformed)?);
                let id = read_id(word()?, word()?);
                transfer.id = transfer.id.or(id);
                transfer.told_at = word()?.parse().map_err(|_bad| malformed())?;
                word()?.clone_into(&mut transfer.text);
            }
            "F" => transfer.flaw = Some(Flaw::parse(word()?).ok_or_else(malformed)?),
            "R" => {}
            "Q" => transfer.told_later.push(Told::read(word()?).ok_or_else(malformed)?),
            _ => return Err(malformed()),
        }
    }
    Ok(transfers)
}

fn read_id(incarnation: &str, gid: &str) -> Option<TransactionId> {
    Some(TransactionId { incarnation: incarnation.parse().ok()?, gid: gid.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_back_and_an_incomplete_last_line_is_left_out() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(directory.path()).unwrap();
        let leg = |amount| Leg { key: "a-1".into(), account: 7, amount };
        let transfer = Transfer::new("a-1".into(), Shape::Interactive, vec![(0, leg(-5)), (1, leg(5))]);
        let uuid = uuid::Uuid::from_u128(9);
        let id = TransactionId {
            incarnation: pactum::Incarnation::from_uuid(uuid),
            gid: pactum::Gid::from_uuid(uuid),
        };
        let transfer = Transfer { flaw: Some(Flaw::Deferred), ..transfer };
        journal.begun(&transfer);
        journal.asked("a-1", id, &[]);
        journal.answered("a-1", Told::Unknown, Some(id), "nobody\nanswered");
        journal.asked_again("a-1", Told::Committed);
        journal.write("B a-2 s 0 1 -2 1 2 2");
        let path = directory.path().join(NAME);
        let mut text = std::fs::read_to_string(&path).unwrap();
        text.push_str("A a-2 c - - tor");
        let read = parse(&text).unwrap();
        assert_eq!(read.len(), 2);
        assert_eq!(read[0].legs, transfer.legs);
        assert_eq!((read[0].flaw, read[1].flaw), (transfer.flaw, None));
        assert_eq!((read[0].id, read[0].told), (Some(id), Some(Told::Unknown)));
        assert_eq!((read[0].asked, &*read[0].text), (true, "nobody answered"));
        assert!(read[0].told_at > 0);
        assert_eq!(read[0].told_later, [Told::Committed]);
        assert_eq!((read[1].shape, read[1].told, read[1].asked), (Shape::OneShot, None, true));
    }
}
