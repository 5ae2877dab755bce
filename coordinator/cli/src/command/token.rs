//! `pactum token`: manages the tokens in the file of identities that a coordinator reads. It needs no coordinator.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use rand::TryRng as _;
use rand::rngs::SysRng;
use tempfile::NamedTempFile;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Format;
use crate::identities::{Identities, Proof, Rights, Role};
use crate::output::Output;
use crate::output::table::{render, table};

/// Subcommands of `pactum token`.
#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token; it is printed once and cannot be shown again
    ///
    /// The file contains only its hash. The coordinators' setting `identities` (or `admin_tokens`, for operators alone)
    /// names the file.
    Create(Create),
    /// Create a further token for someone who has one, which stays valid until `retire`
    Renew(Renew),
    /// Remove the older tokens of those who have several
    Retire(Named),
    /// List the tokens of a file
    #[command(visible_alias = "ls")]
    List(InFile),
    /// Remove identities from a file, with their tokens
    Revoke(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Name of the token's owner, as recorded in the audit
    #[arg(long, value_name = "NAME", value_parser = name)]
    name: String,
    #[command(flatten)]
    rights: Rights,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    place: InFile,
}

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Name of the tokens' owner
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    place: InFile,
}

#[derive(Debug, Args)]
pub(crate) struct Out {
    /// File to write the token to, readable only by its owner, instead of printing it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Names of the tokens' owners
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    place: InFile,
}

#[derive(Debug, Args)]
pub(crate) struct InFile {
    /// File with the tokens (TOML, readable only by its owner)
    #[arg(long, value_name = "FILE", env = "PACTUM_TOKENS_FILE")]
    file: PathBuf,
}

/// The number of random bytes in a token.
const SECRET_BYTES: usize = 32;

/// Lets people, and scanners for leaked secrets, recognise a token.
const PREFIX: &str = "pactum_";

impl Token {
    pub(crate) fn run(self, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::Create(create) => create.run(output),
            Self::Renew(renew) => renew.run(output),
            Self::Retire(named) => named.retire(output),
            Self::List(place) => place.list(output),
            Self::Revoke(named) => named.revoke(output),
        }
    }
}

impl Create {
    fn run(self, output: &Output) -> Result<Exit, Failure> {
        self.rights.check()?;
        let (path, name) = (&self.place.file, &self.name);
        let mut identities = Identities::read_or_empty(path)?;
        if identities.has(name) {
            let shown = path.display();
            return Err(Failure::new(Exit::Refused, format!("{name} already has a token")).next(format!(
                "pactum token renew {name} --file {shown} adds another; pactum token revoke {name} --file {shown} \
                 removes it"
            )));
        }
        let (token, created) = (draw()?, Timestamp::now());
        let new = self.out.prepare(&token)?;
        identities.add(name, &self.rights, Proof::Token(&token), created);
        identities.write(path)?;
        let written = self.out.keep(new)?;
        let role = self.rights.role.map(Role::word);
        let document = serde_json::json!({
            "name": name, "role": role, "application": self.rights.application, "resources": self.rights.resources,
            "token": written.is_none().then_some(&token), "file": written, "created": format!("{created:.0}"),
            "snapshots": self.rights.snapshots,
        });
        print(output, &token, written, &document)
    }
}

impl Renew {
    fn run(self, output: &Output) -> Result<Exit, Failure> {
        let (path, name) = (&self.place.file, &self.name);
        let mut identities = Identities::read(path)?;
        if !identities.has(name) {
            return Err(missing(name, "", path));
        }
        let token = draw()?;
        let new = self.out.prepare(&token)?;
        identities.add_token(name, &token);
        identities.write(path)?;
        let written = self.out.keep(new)?;
        output.hint(format_args!(
            "the older token stays valid. When the new one is in use: pactum token retire {name} --file {}",
            path.display()
        ));
        let document = serde_json::json!({ "name": name, "token": written.is_none().then_some(&token), "file": written });
        print(output, &token, written, &document)
    }
}

impl Out {
    /// Writes the token beside its file, before it is valid. If that fails, nothing has changed.
    fn prepare(&self, token: &str) -> Result<Option<NamedTempFile>, Failure> {
        let Some(path) = &self.out else { return Ok(None) };
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let written = NamedTempFile::new_in(directory).and_then(|mut new| {
            writeln!(new, "{token}")?;
            new.as_file().sync_all()?;
            Ok(new)
        });
        written.map(Some).map_err(|error| not_written(path, &error))
    }

    /// Replaces the file. Returns its path, if there is one.
    fn keep(&self, new: Option<NamedTempFile>) -> Result<Option<&Path>, Failure> {
        if let (Some(path), Some(new)) = (&self.out, new) {
            new.persist(path).map_err(|error| not_written(path, &error.error))?;
        }
        Ok(self.out.as_deref())
    }
}

fn not_written(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("the token cannot be written to {}", path.display())).because(error)
}

/// Prints a new token, or the file that it was written to.
fn print(
    output: &Output,
    token: &str,
    written: Option<&Path>,
    document: &serde_json::Value,
) -> Result<Exit, Failure> {
    if let (true, Some(path)) = (output.for_people(), written) {
        output.text(path.display())?;
    } else if output.for_people() {
        output.text(token)?;
        output.hint(format_args!(
            "it is shown only once; --out FILE saves it. Pass that file as --token-file or PACTUM_TOKEN_FILE"
        ));
    } else {
        output.document(document)?;
    }
    Ok(Exit::Ok)
}

impl InFile {
    fn list(&self, output: &Output) -> Result<Exit, Failure> {
        let listed = Identities::read(&self.file)?.listed();
        // Hashes are not shown.
        let shown = listed.iter().map(|one| {
            serde_json::json!({
                "name": one.name, "role": one.role, "application": one.application, "resources": one.resources,
                "certificate": one.certificate, "tokens": one.tokens, "created": one.created, "snapshots": one.snapshots,
            })
        });
        match output.format {
            Format::Table if listed.is_empty() => {}
            Format::Table => {
                let mut table = table([
                    "NAME",
                    "ROLE",
                    "APPLICATION",
                    "SNAPSHOTS",
                    "RESOURCES",
                    "CERTIFICATE",
                    "TOKENS",
                    "CREATED",
                ]);
                for one in &listed {
                    let created = one.created.parse::<Timestamp>();
                    let created =
                        created.map_or_else(|_| one.created.clone(), |at| output.times().moment(at));
                    let application = if one.application { "yes" } else { "" };
                    let (resources, certificate) = (one.resources.join(", "), one.certificate.clone());
                    let (name, role) = (one.name.clone(), one.role.clone());
                    let tokens = one.tokens.to_string();
                    table.add_row([
                        name,
                        role,
                        application.to_owned(),
                        if one.snapshots { "yes" } else { "" }.to_owned(),
                        resources,
                        certificate,
                        tokens,
                        created,
                    ]);
                }
                output.text(render(&table))?;
            }
            Format::Json => {
                output.document(&serde_json::json!({ "tokens": shown.collect::<Vec<_>>() }))?;
            }
            Format::Jsonl => shown.into_iter().try_for_each(|token| output.line(&token))?,
        }
        output.hint(format_args!(
            "{} identities. Next: pactum token create --name NAME --role viewer|operator --file {}",
            listed.len(),
            self.file.display()
        ));
        Ok(Exit::Ok)
    }
}

impl Named {
    /// Reads the file, which must have all of them.
    fn read(&self, not_done: &str) -> Result<Identities, Failure> {
        let identities = Identities::read(&self.place.file)?;
        match self.names.iter().find(|name| !identities.has(name)) {
            Some(absent) => Err(missing(absent, not_done, &self.place.file)),
            None => Ok(identities),
        }
    }

    fn revoke(self, output: &Output) -> Result<Exit, Failure> {
        let mut identities = self.read("; nothing was revoked")?;
        identities.remove(&self.names);
        identities.write(&self.place.file)?;
        if output.for_people() {
            output.text(format_args!("{} revoked", self.names.join(", ")))?;
            output.hint("coordinators notice this within a second, and then refuse them");
        } else {
            output.document(&serde_json::json!({ "revoked": self.names }))?;
        }
        Ok(Exit::Ok)
    }

    fn retire(self, output: &Output) -> Result<Exit, Failure> {
        let mut identities = self.read("; nothing was retired")?;
        let retired: usize = self.names.iter().map(|name| identities.retire_tokens(name)).sum();
        identities.write(&self.place.file)?;
        if output.for_people() {
            output.text(format_args!("{retired} older tokens removed"))?;
        } else {
            output.document(&serde_json::json!({ "retired": retired }))?;
        }
        Ok(Exit::Ok)
    }
}

fn missing(name: &str, not_done: &str, path: &Path) -> Failure {
    Failure::new(Exit::NotFound, format!("{name} has no token{not_done}"))
        .next(format!("pactum token list --file {}", path.display()))
}

/// Generates a token.
fn draw() -> Result<String, Failure> {
    let mut secret = [0; SECRET_BYTES];
    SysRng.try_fill_bytes(&mut secret).map_err(|error| {
        Failure::new(Exit::Failed, "cannot get random numbers from the system").because(&error)
    })?;
    Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(secret)))
}

/// Accepts only names that need no quoting in the audit and in the file.
pub(super) fn name(text: &str) -> Result<String, String> {
    const BYTES_MAX: usize = 64;
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    if text.is_empty() || text.len() > BYTES_MAX || !text.chars().all(fits) {
        return Err(format!("use 1 to {BYTES_MAX} characters of a-z, A-Z, 0-9, '-', '_', '.', '@'"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_its_prefix_and_256_bits_and_no_two_are_alike() {
        let (one, other) = (draw().unwrap(), draw().unwrap());
        assert_ne!(one, other);
        let secret = URL_SAFE_NO_PAD.decode(one.strip_prefix(PREFIX).unwrap()).unwrap();
        assert_eq!(secret.len(), SECRET_BYTES);
    }

    #[test]
    fn a_name_needs_no_quoting() {
        for good in ["ops", "Ann.B@example", "ci_1-2"] {
            assert!(name(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "a\"", "\u{e9}", &"a".repeat(65)] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }
}
