//! The file of identities: TOML, with the hash of each token. `pactum token` and `pactum ca` change it. Only its owner
//! can read it. It is replaced as a whole, so that a coordinator never reads an incomplete file. Comments, and what was
//! written by hand, stay.

use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use pactum_coordinator::config::{line_at, to_text};
use pactum_coordinator::identities;
use pactum_core::id::ResourceName;
use sha2::{Digest as _, Sha256};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, value};

use crate::exit::Exit;
use crate::failure::Failure;

/// What an identity may do.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Rights {
    /// What the owner may do on the admin address
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<Role>,
    /// May begin, commit and abort transactions
    #[arg(long)]
    pub(crate) application: bool,
    /// May also take snapshots, which hold all commits back for a moment
    #[arg(long, requires = "application")]
    pub(crate) snapshots: bool,
    /// May answer for this resource as a participant; can be given several times
    #[arg(long = "resource", value_name = "RESOURCE", value_delimiter = ',', value_parser = resource)]
    pub(crate) resources: Vec<String>,
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Only view.
    Viewer,
    /// View and make changes.
    Operator,
}

impl Role {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
        }
    }
}

impl Rights {
    /// Refuses an identity that could do nothing.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.role.is_some() || self.application || !self.resources.is_empty() {
            return Ok(());
        }
        Err(Failure::usage("this identity could do nothing")
            .next("give --role viewer|operator, --application, or --resource NAME"))
    }
}

fn resource(text: &str) -> Result<String, String> {
    ResourceName::new(text).map(|name| name.as_str().to_owned()).map_err(|error| error.to_string())
}

/// By what a coordinator recognises someone.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proof<'a> {
    /// The text of a token. Only its hash is stored.
    Token(&'a str),
    /// The name in a certificate.
    Certificate(&'a str),
}

/// An identity, as it is listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) application: bool,
    pub(crate) snapshots: bool,
    pub(crate) resources: Vec<String>,
    pub(crate) certificate: String,
    /// How many tokens it has.
    pub(crate) tokens: usize,
    /// When it was created, or an empty string if unknown.
    pub(crate) created: String,
}

/// The content of the file.
#[derive(Debug)]
pub(crate) struct Identities(DocumentMut);

/// The first line of a new file.
const HEAD: &str = "# Who may use a Pactum coordinator. Written by `pactum token` and `pactum ca`, and by hand; tokens \
    themselves are not here.\n";

/// The two names of the tables. Operators' tokens are written under the first.
const TABLES: [&str; 2] = ["token", "identity"];

/// Mode bits that would give others too much access. The modes 600 and 640 have none of them.
const OPEN: u32 = 0o027;

/// The maximum size of the file, enough for some thousands of identities.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl Identities {
    /// Reads the file. If it does not exist, there are no identities.
    pub(crate) fn read_or_empty(path: &Path) -> Result<Self, Failure> {
        if path.exists() {
            return Self::read(path);
        }
        Ok(Self(HEAD.parse().unwrap_or_default()))
    }

    /// Reads the file.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let shown = path.display();
        let cannot_read = |error: &io::Error| {
            let exit = if error.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Usage };
            Failure::new(exit, format!("cannot read the file of tokens {shown}"))
                .because(error)
                .next("pactum token create creates one")
        };
        let file = File::open(path).map_err(|error| cannot_read(&error))?;
        let metadata = file.metadata().map_err(|error| cannot_read(&error))?;
        if metadata.permissions().mode() & OPEN != 0 {
            return Err(Failure::usage(format!("the permissions of {shown} are too open"))
                .cause("others than its owner and group can read it or change it")
                .next(format!(
                    "chmod 600 {shown}, or 640 if the coordinator runs as another user of its group"
                )));
        }
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| cannot_read(&error))?;
        let text = to_text(&bytes).map_err(|error| cannot_read(&error))?;
        let malformed = |cause: String| {
            Failure::usage(format!("{shown} is not a file of tokens"))
                .cause(cause)
                .next("use the file that `pactum token create --file` created, not the token itself")
        };
        // The parser's error would show the line, which may contain a token.
        let document = text.parse().map_err(|error: toml_edit::TomlError| {
            let line = line_at(&text, error.span().map_or(0, |span| span.start));
            malformed(format!("line {line} does not have the format that `pactum token create` writes"))
        })?;
        identities::check(path).map_err(|error| malformed(error.to_string()))?;
        Ok(Self(document))
    }

    fn tables(&self) -> impl Iterator<Item = &Table> {
        let tables = TABLES.iter().filter_map(|name| self.0.get(name)?.as_array_of_tables());
        tables.flat_map(ArrayOfTables::iter)
    }

    /// All identities, in the order of the file.
    pub(crate) fn listed(&self) -> Vec<Listed> {
        let text = |table: &Table, key: &str| match table.get(key).and_then(Item::as_value) {
            Some(value) => value.as_str().map_or_else(|| value.to_string().trim().to_owned(), str::to_owned),
            None => String::new(),
        };
        let listed = self.tables().map(|table| Listed {
            name: text(table, "name"),
            role: text(table, "role"),
            application: table.get("application").and_then(Item::as_bool).unwrap_or(false),
            snapshots: table.get("snapshots").and_then(Item::as_bool).unwrap_or(false),
            resources: match table.get("resources").and_then(Item::as_array) {
                Some(names) => names.iter().filter_map(|name| name.as_str()).map(str::to_owned).collect(),
                None => Vec::new(),
            },
            certificate: text(table, "certificate"),
            tokens: match table.get("sha256").and_then(Item::as_value) {
                Some(toml_edit::Value::Array(hashes)) => hashes.len(),
                hash => hash.iter().len(),
            },
            created: text(table, "created"),
        });
        listed.collect()
    }

    /// Whether an identity has this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.tables().any(|table| table.get("name").and_then(Item::as_str) == Some(name))
    }

    /// Adds an identity.
    pub(crate) fn add(&mut self, name: &str, rights: &Rights, proof: Proof<'_>, created: Timestamp) {
        let mut table = Table::new();
        table["name"] = value(name);
        if let Some(role) = rights.role {
            table["role"] = value(role.word());
        }
        if rights.snapshots {
            table["snapshots"] = value(true);
        }
        if rights.application {
            table["application"] = value(true);
        }
        if !rights.resources.is_empty() {
            table["resources"] = value(rights.resources.iter().collect::<Array>());
        }
        let is_operators = !rights.application && rights.resources.is_empty();
        let place = match proof {
            Proof::Token(token) => {
                table["sha256"] = value(hash(token));
                if is_operators { "token" } else { "identity" }
            }
            Proof::Certificate(certificate) => {
                table["certificate"] = value(certificate);
                "identity"
            }
        };
        table["created"] = value(format!("{created:.0}"));
        let tables = self.0.entry(place).or_insert_with(|| Item::ArrayOfTables(ArrayOfTables::new()));
        if let Some(tables) = tables.as_array_of_tables_mut() {
            tables.push(table);
        }
    }

    /// Adds a token to an identity. Its older ones stay valid.
    pub(crate) fn add_token(&mut self, name: &str, token: &str) {
        self.change(name, |table| {
            let mut hashes = Array::new();
            match table.get("sha256") {
                Some(Item::Value(toml_edit::Value::Array(older))) => hashes = older.clone(),
                Some(Item::Value(one)) => hashes.push(one.clone()),
                _ => {}
            }
            hashes.push(hash(token));
            table["sha256"] = value(hashes);
        });
    }

    /// Removes all tokens of an identity but the newest. Returns how many were removed.
    pub(crate) fn retire_tokens(&mut self, name: &str) -> usize {
        let mut removed = 0;
        self.change(name, |table| {
            let hashes = table.get("sha256").and_then(Item::as_array).cloned().unwrap_or_default();
            if let Some(newest) = hashes.iter().last().filter(|_| hashes.len() > 1) {
                removed = hashes.len() - 1;
                table["sha256"] = Item::Value(newest.clone().decorated(" ", ""));
            }
        });
        removed
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Table)) {
        for place in TABLES {
            let tables = self.0.get_mut(place).and_then(Item::as_array_of_tables_mut);
            let mut tables = tables.into_iter().flat_map(ArrayOfTables::iter_mut);
            if let Some(table) = tables.find(|table| table.get("name").and_then(Item::as_str) == Some(name)) {
                change(table);
                return;
            }
        }
    }

    /// Removes the identities with these names.
    pub(crate) fn remove(&mut self, names: &[String]) {
        for place in TABLES {
            if let Some(tables) = self.0.get_mut(place).and_then(Item::as_array_of_tables_mut) {
                tables.retain(|table| {
                    let name = table.get("name").and_then(Item::as_str).unwrap_or_default();
                    !names.iter().any(|removed| removed == name)
                });
            }
        }
    }

    /// Replaces the file. A new file has mode 0600. An existing file keeps its mode, owner and group, so that
    /// coordinators can still read it. On return the file is durable. On an error the old one remains, unless only
    /// the last sync failed.
    pub(crate) fn write(&self, path: &Path) -> Result<(), Failure> {
        let not_written = |error: &io::Error| {
            Failure::new(Exit::Failed, format!("cannot write the file of tokens {}", path.display()))
                .because(error)
        };
        // A link stays one.
        let real = std::fs::canonicalize(path).unwrap_or_else(|_none_yet| path.to_owned());
        let path = real.as_path();
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = parent.map_or_else(|| PathBuf::from("."), Path::to_path_buf);
        // It has mode 0600 from the start.
        let mut new = tempfile::NamedTempFile::new_in(&directory).map_err(|error| not_written(&error))?;
        let written = new.write_all(self.0.to_string().as_bytes()).and_then(|()| new.as_file().sync_all());
        written.map_err(|error| not_written(&error))?;
        // A coordinator must be able to use it.
        identities::check(new.path()).map_err(|error| {
            let cause = error.to_string().replace(&new.path().display().to_string(), "the new file");
            Failure::usage(format!("{} was not changed", path.display())).cause(cause)
        })?;
        if let Ok(old) = std::fs::metadata(path) {
            keep(&old, new.as_file()).map_err(|error| not_written(&error))?;
        }
        new.persist(path).map_err(|error| not_written(&error.error))?;
        File::open(&directory).and_then(|directory| directory.sync_all()).map_err(|error| not_written(&error))
    }
}

fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token.as_bytes()))
}

/// Gives the new file the owner, group and mode of the old one.
fn keep(old: &Metadata, new: &File) -> io::Result<()> {
    let own = new.metadata()?;
    if (old.uid(), old.gid()) != (own.uid(), own.gid()) {
        fchown(new, Some(old.uid()), Some(old.gid()))?;
    }
    new.set_permissions(old.permissions())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at() -> Timestamp {
        "2026-01-31T02:41:18Z".parse().unwrap()
    }

    fn viewer() -> Rights {
        Rights { role: Some(Role::Viewer), ..Rights::default() }
    }

    #[test]
    fn the_file_keeps_a_hash_and_is_its_owners_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tokens.toml");
        let mut identities = Identities::read_or_empty(&path).unwrap();
        let operator = Rights { role: Some(Role::Operator), ..Rights::default() };
        identities.add("ann", &operator, Proof::Token("pactum_abc"), at());
        identities.write(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        // The result of sha256sum for the whole token with its prefix.
        let hash = "9253ff9df22dabdef0759f18e33021c488019e6bbc4b50d50527f1a78cf2c77a";
        assert!(
            text.contains(&format!("[[token]]\nname = \"ann\"\nrole = \"operator\"\nsha256 = \"{hash}\"")),
            "{text}"
        );
        assert!(!text.contains("pactum_abc"), "{text}");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let read = Identities::read(&path).unwrap().listed();
        assert_eq!(
            (read[0].name.as_str(), read[0].role.as_str(), read[0].created.as_str()),
            ("ann", "operator", "2026-01-31T02:41:18Z")
        );
        let set = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        // Allowed for a coordinator that runs as another user of the group. Writing keeps the mode.
        set(0o640);
        Identities::read(&path).unwrap().write(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        for open in [0o660, 0o644] {
            set(open);
            assert!(Identities::read(&path).unwrap_err().to_string().contains("chmod 600"));
        }
    }

    #[test]
    fn what_was_written_by_hand_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identities.toml");
        let by_hand = "# ours\n\n[[identity]] # the shop\nname = \"shop\"\ncertificate = \"shop\"\napplication = true\n";
        std::fs::write(&path, by_hand).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        let mut identities = Identities::read(&path).unwrap();
        identities.add("vera", &viewer(), Proof::Token("pactum_vera"), at());
        identities.write(&path).unwrap();
        let mut identities = Identities::read(&path).unwrap();
        assert!(identities.has("vera") && identities.has("shop") && !identities.has("other"));
        identities.remove(&["vera".to_owned()]);
        identities.write(&path).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), by_hand);
    }

    #[test]
    fn a_token_is_replaced_in_two_steps() {
        let mut identities = Identities(DocumentMut::new());
        let rights = Rights { resources: vec!["stock".into()], ..Rights::default() };
        identities.add("stock", &rights, Proof::Token("one"), at());
        identities.add_token("stock", "two");
        let text = identities.0.to_string();
        assert!(text.contains(&hash("one")) && text.contains(&hash("two")), "{text}");
        assert_eq!((identities.retire_tokens("stock"), identities.retire_tokens("stock")), (1, 0));
        let text = identities.0.to_string();
        assert!(
            !text.contains(&hash("one")) && text.contains(&format!("sha256 = \"{}\"\n", hash("two"))),
            "{text}"
        );
    }

    #[test]
    fn a_file_that_a_coordinator_would_refuse_is_not_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identities.toml");
        let mut identities = Identities::read_or_empty(&path).unwrap();
        identities.add("ann", &viewer(), Proof::Certificate("not a name"), at());
        let error = identities.write(&path).unwrap_err().to_string();
        assert!(error.contains("was not changed") && error.contains("DNS name"), "{error}");
        assert!(!path.exists());
    }
}
