//! What a dump or a database contains: its objects, their owners and rights, and checksums of their data.
//!
//! `pg_restore` exits with 1 both when it has stopped half-way and when it could not comment on an extension. So the result is
//! judged, and not its messages. `pg_restore` prints the file as a script, `pg_dump` prints the database as one, and each entry
//! of the first must be in the second. That needs no list of the kinds of objects, and nothing in the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::database::Database;
use super::rows::{Columns, Likeness};
use super::{grants, program};
use crate::failure::{Context as _, Failure};

/// The beginnings of the kinds of entries that often belong to the provider. Whatever needs one of them has an entry of its own.
const SURROUNDINGS: [&str; 6] =
    ["EXTENSION", "COMMENT", "PUBLICATION", "SUBSCRIPTION", "EVENT TRIGGER", "DEFAULT ACL"];

/// What tools turn off to load rows faster: the end of an entry's kind, and the words in its statements.
const STATES: [(&str, &str); 6] = [
    ("TRIGGER", DISABLED),
    ("TRIGGER", " ENABLE ALWAYS TRIGGER "),
    ("TRIGGER", " ENABLE REPLICA TRIGGER "),
    ("RULE", " DISABLE RULE "),
    ("CONSTRAINT", " NOT VALID;"),
    ("TABLE", "CREATE UNLOGGED TABLE "),
];

const DISABLED: &str = " DISABLE TRIGGER ";

#[derive(Default)]
pub(super) struct Contents {
    entries: BTreeMap<Key, ArchiveEntry>,
    encoding: Option<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    schema: String,
    kind: String,
    name: String,
}

#[derive(Default)]
struct ArchiveEntry {
    owner: String,
    /// The rows of a table, or the number of large objects.
    count: u64,
    /// The sum of their checksums.
    sum: u64,
    /// Some of [`STATES`].
    states: BTreeSet<&'static str>,
    rights: BTreeSet<String>,
    /// The value of a sequence.
    value: String,
    grants: String,
}

pub(super) struct Difference {
    pub(super) weight: Weight,
    pub(super) schema: String,
    pub(super) text: String,
}

/// What differs. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    /// Rows or definitions.
    Data,
    /// Owners or grants.
    Rights,
    /// What a login without a superuser's rights often cannot restore.
    Surroundings,
}

impl Contents {
    pub(super) async fn definitions(file: &Path) -> Result<Self, Failure> {
        Self::of_file(file, &["--schema-only"], Likeness::Unknown).await
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) async fn of_file(
        file: &Path,
        selection: &[&str],
        likeness: Likeness,
    ) -> Result<Self, Failure> {
        let mut command = program::command("pg_restore");
        command.args(selection).args(["--file=-", "--"]).arg(file);
        Self::printed_by(command, likeness).await
    }

    /// Its names get the encoding of those in `like`.
    pub(super) async fn of_database(
        database: &Database,
        selection: &[&str],
        like: &Self,
        likeness: Likeness,
    ) -> Result<Self, Failure> {
        let (mut command, _certificates) = program::connected("pg_dump", database)?;
        command.args(selection).args(like.encoding.iter().map(|name| format!("--encoding={name}")));
        Self::printed_by(command, likeness).await
    }

    pub(super) async fn printed_by(mut command: Command, likeness: Likeness) -> Result<Self, Failure> {
        let mut child = program::spawn(command.stdout(Stdio::piped()))?;
        let script = BufReader::with_capacity(1 << 16, child.stdout.take().expect("it is piped"));
        let name = command.as_std().get_program().to_string_lossy();
        let (contents, ended) = tokio::try_join!(Self::read(script, likeness), child.wait_with_output())
            .context(format!("cannot read the output of {name}"))?;
        if ended.status.success() {
            return Ok(contents);
        }
        let failure = Failure::failed(format!("{name} has failed ({})", ended.status));
        Err(String::from_utf8_lossy(&ended.stderr)
            .lines()
            .map(program::printable)
            .fold(failure, Failure::cause))
    }

    async fn read(mut script: impl AsyncBufRead + Unpin, likeness: Likeness) -> std::io::Result<Self> {
        let mut contents = Self::default();
        let mut preamble = ArchiveEntry::default();
        let mut entry = &mut preamble;
        let mut kind = String::new();
        let mut name = String::new();
        let mut copy = String::new();
        let mut amid_rows: Option<Columns> = None;
        let mut large_object = DefaultHasher::new();
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            if script.read_until(b'\n', &mut bytes).await? == 0 {
                return Ok(contents);
            }
            if let Some(columns) = &amid_rows {
                if bytes == b"\\.\n" {
                    amid_rows = None;
                } else {
                    entry.count += 1;
                    entry.sum = entry.sum.wrapping_add(columns.checksum(&mut bytes, likeness));
                }
                continue;
            }
            let line = String::from_utf8_lossy(&bytes);
            if let Some((key, owner)) = heading(line.trim_end_matches('\n')) {
                kind.clone_from(&key.kind);
                name.clone_from(&key.name);
                entry = contents.entries.entry(key).or_default();
                owner.clone_into(&mut entry.owner);
                continue;
            }
            let quoted = line.split('\'').nth(1).unwrap_or_default();
            match kind.as_str() {
                "" if line.starts_with("SET client_encoding") => contents.encoding = Some(quoted.to_owned()),
                "TABLE DATA" if line.starts_with("COPY ") || !copy.is_empty() => {
                    copy.push_str(&line);
                    if line.ends_with(" FROM stdin;\n") {
                        amid_rows = Some(Columns::of(&copy));
                        copy.clear();
                    }
                }
                "SEQUENCE SET" => entry.value.extend(line.rsplit_once("', ").map(|(_, value)| value)),
                "BLOBS" if line.contains(".lo_close(") => {
                    entry.count += 1;
                    entry.sum = entry.sum.wrapping_add(std::mem::take(&mut large_object).finish());
                }
                "BLOBS" if line.contains(".lo_open(") || line.contains(".lowrite(") => {
                    // The programs divide an object into different pieces.
                    for digit in quoted.trim_start_matches(['\\', 'x']).bytes() {
                        large_object.write_u8(digit);
                    }
                }
                "ACL" => {
                    entry.rights.extend(grants::rights(&name, &line));
                    if line.starts_with("GRANT ") {
                        entry.grants.push_str(&line);
                    }
                }
                _ => {
                    let states =
                        STATES.iter().filter(|(of, words)| kind.ends_with(of) && line.contains(words));
                    entry.states.extend(states.map(|(_, words)| *words));
                }
            }
        }
    }

    pub(super) fn owner_of_schema(&self, schema: &str) -> Option<&str> {
        let (_, entry) = self.entries.iter().find(|(key, _)| key.kind == "SCHEMA" && key.name == schema)?;
        Some(&entry.owner)
    }

    /// The statements that grant rights on this schema and its objects.
    pub(super) fn grants_in(&self, schema: &str) -> String {
        self.entries
            .iter()
            .filter(|(key, _)| key.schema == schema)
            .map(|(_, it)| it.grants.as_str())
            .collect()
    }

    /// What the restored `database` lacks of this dump. It may have more objects, and more grants by its default privileges.
    pub(super) fn missing_in(&self, restored: &Self, database: &str) -> Vec<Difference> {
        let own_objects = self.entries.iter().filter(|(key, _)| key.weight() == Weight::Data);
        let owners: BTreeSet<_> = own_objects.map(|(key, entry)| (&key.schema, &entry.owner)).collect();
        let mut differences = Vec::new();
        for (key, dumped) in self.entries.iter().filter(|(key, _)| key.is_comparable()) {
            let weight = match key.weight() {
                // These are grants on objects of the server or of an extension.
                Weight::Rights if !owners.contains(&(&key.schema, &dumped.owner)) => Weight::Surroundings,
                weight @ (Weight::Data | Weight::Rights | Weight::Surroundings) => weight,
            };
            let (weight, problem) = match restored.entries.get(key) {
                None => (weight, String::from("is missing")),
                Some(it) if it.count != dumped.count => {
                    (weight, format!("has {} rows instead of {}", it.count, dumped.count))
                }
                Some(it) if it.sum != dumped.sum || it.value != dumped.value => {
                    (weight, String::from("has other contents"))
                }
                Some(it) if it.states != dumped.states => {
                    let words = it.states.symmetric_difference(&dumped.states);
                    let words: Vec<_> = words.map(|words| words.trim_matches([' ', ';'])).collect();
                    (weight, format!("differs by {}", words.join(", ")))
                }
                Some(it) if !dumped.rights.is_subset(&it.rights) => {
                    let lacking: Vec<_> = dumped.rights.difference(&it.rights).map(String::as_str).collect();
                    (weight, format!("lacks {}", lacking.join(", ")))
                }
                Some(it) if it.owner != dumped.owner && key.is_owned() => {
                    (Weight::Rights, format!("belongs to {} instead of {}", it.owner, dumped.owner))
                }
                Some(_) => continue,
            };
            differences.push(key.difference(database, weight, &problem));
        }
        // The trigger of a partition has an entry only if its state is not that of its parent's.
        for (key, entry) in &restored.entries {
            if entry.states.contains(DISABLED) && !self.entries.contains_key(key) {
                differences.push(key.difference(database, Weight::Data, "is disabled"));
            }
        }
        differences
    }
}

impl Key {
    fn difference(&self, database: &str, weight: Weight, problem: &str) -> Difference {
        let Self { schema, kind, name } = self;
        let place = if schema == "-" { String::new() } else { format!(" in {schema}") };
        let text = program::printable(&format!("{database}: {kind} {name}{place} {problem}"));
        Difference { weight, schema: schema.clone(), text }
    }

    fn weight(&self) -> Weight {
        // Each database has this schema from its template.
        let is_public = self.name == "SCHEMA public" || (self.kind == "SCHEMA" && self.name == "public");
        if is_public || SURROUNDINGS.iter().any(|kind| self.kind.starts_with(kind)) {
            Weight::Surroundings
        } else if self.kind == "ACL" {
            Weight::Rights
        } else {
            Weight::Data
        }
    }

    /// Versions of `pg_dump` group large objects differently, so only their sum is compared.
    fn is_comparable(&self) -> bool {
        let is_large_object = self.schema == "-" && self.name.starts_with("LARGE OBJECT");
        !is_large_object && !["BLOB", "BLOB METADATA"].contains(&self.kind.as_str())
    }

    /// Whether its owner counts. The owner of data is that of its table.
    fn is_owned(&self) -> bool {
        self.weight() == Weight::Data && !["BLOBS", "TABLE DATA"].contains(&self.kind.as_str())
    }
}

/// Reads the comment that begins an entry, and returns its owner too.
fn heading(line: &str) -> Option<(Key, &str)> {
    let rest = line.strip_prefix("-- Name: ").or_else(|| line.strip_prefix("-- Data for Name: "))?;
    let (name, rest) = rest.rsplit_once("; Type: ")?;
    let (kind, rest) = rest.split_once("; Schema: ")?;
    let (schema, rest) = rest.split_once("; Owner: ")?;
    let owner = rest.split("; Tablespace: ").next()?;
    let name = if kind == "BLOBS" { "(large objects)" } else { name };
    // A schema, its grants and its comment count as parts of it.
    let schema = match (kind, schema) {
        ("SCHEMA", _) => name,
        (_, "-") => name.strip_prefix("SCHEMA ").unwrap_or(schema),
        _ => schema,
    };
    // Which names need quotes depends on the version.
    let key = Key { schema: schema.replace('"', ""), kind: kind.to_owned(), name: name.replace('"', "") };
    Some((key, owner))
}
