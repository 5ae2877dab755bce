//! `pactum backup restore`: `prepare`, `pg_restore` and `settle`.

use std::ffi::OsString;
use std::num::NonZeroU16;
use std::path::Path;

use clap::Args;
use futures::future::try_join_all;

use super::contents::Contents;
use super::database::Database;
use super::mark;
use super::mysql::Mysql;
use super::prepare::Prepare;
use super::program::{self, Program};
use super::rows::Likeness;
use super::settle::{Compared, settle};
use super::system::HELP;
use super::target::{BEGIN_AGAIN, Target};
use crate::failure::Failure;
use crate::output::Output;

/// With these options, `pg_restore` would write elsewhere than into the databases that were checked.
const ELSEWHERE: [(char, &str); 5] =
    [('C', "create"), ('d', "dbname"), ('f', "file"), ('h', "host"), ('p', "port")];

/// The short options of `pg_restore` that take a value.
const WITH_VALUE: &str = "dfFhIjLnNpPStTU";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Restore {
    #[command(flatten)]
    prepare: Prepare,
    /// Give everything to the logins in the URLs, and restore no grants; for servers that lack the original's roles
    #[arg(long)]
    no_owner: bool,
    /// How many sessions restore each database
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<NonZeroU16>,
    /// Options for each run of `pg_restore`
    #[arg(last = true, value_name = "OPTION")]
    options: Vec<String>,
}

impl Restore {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        if let Some(option) = find(&self.options, &ELSEWHERE) {
            return Err(Failure::usage(format!(
                "with --{option}, pg_restore would not write to the given databases"
            ))
            .next("leave it out; or run pg_restore yourself, and then `pactum backup settle`"));
        }
        let mut options: Vec<OsString> = self.options.iter().map(Into::into).collect();
        options.extend(self.jobs.map(|jobs| format!("--jobs={jobs}").into()));
        if self.no_owner {
            options.extend(["--no-owner".into(), "--no-acl".into()]);
        }
        let with_rights = !self.no_owner && find(&self.options, &[('O', "no-owner")]).is_none();

        let mut target = self.prepare.check(output).await?;
        // A mistyped option, or a program that is too old for the files, must not spoil the empty databases.
        if let Some(file) = target.system.databases.first().map(|it| target.file(it)).or(target.log_file()) {
            let mut trial = program::command("pg_restore");
            trial.args(&options).args(["--list", "--"]).arg(file);
            Contents::printed_by(trial, Likeness::Unknown).await?;
        }
        try_join_all(target.system.mysql.iter().map(Mysql::try_client)).await?;

        mark::set(&mut target.system, output).await?;
        let loads = target.in_mysql().map(|(database, file)| database.load(&target.from, file));
        try_join_all(loads).await.map_err(|failure| failure.next(BEGIN_AGAIN))?;
        let runs = Runs { options, with_rights, output };
        let is_clean = runs.restore_all(&mut target).await.map_err(|failure| failure.next(BEGIN_AGAIN))?;
        // An option can make the program leave something out, and still succeed.
        let compared = if is_clean && self.options.is_empty() { Compared::Nothing } else { Compared::All };
        settle(target, compared, with_rights, output).await
    }
}

/// Returns the long name of one of the `wanted` options. They may be abbreviated, or joined as in `-cC`.
fn find(options: &[String], wanted: &[(char, &'static str)]) -> Option<&'static str> {
    let is = |given: &str, short: char, long: &str| {
        if let Some(rest) = given.strip_prefix("--") {
            let name = rest.split_once('=').map_or(rest, |(name, _)| name);
            return !name.is_empty() && long.starts_with(name);
        }
        let letters = given.strip_prefix('-').unwrap_or_default();
        letters.chars().find(|letter| *letter == short || WITH_VALUE.contains(*letter)) == Some(short)
    };
    wanted.iter().find(|(short, long)| options.iter().any(|given| is(given, *short, long))).map(|it| it.1)
}

/// The runs of `pg_restore`. Each function returns whether they have reported no error.
struct Runs<'a> {
    options: Vec<OsString>,
    with_rights: bool,
    output: &'a Output,
}

impl Runs<'_> {
    async fn restore_all(&self, target: &mut Target) -> Result<bool, Failure> {
        let Some(file) = target.separate_log() else { return self.restore_databases(target).await };
        let mut selection = Vec::new();
        if target.manifest.log_in.is_some() {
            // With --schema, pg_restore creates only what is in the schema.
            let contents = Contents::definitions(&file).await?;
            let owner = contents.owner_of_schema("pactum").filter(|_| self.with_rights);
            let owner =
                owner.map_or(String::from("CURRENT_USER"), |it| format!("\"{}\"", it.replace('"', "\"\"")));
            target.system.logs[0].run(format!("CREATE SCHEMA pactum AUTHORIZATION {owner}")).await?;
            selection.push("--schema=pactum");
        }
        // A view of the user may need the log's tables, and a trigger on these may need a function of the user.
        let tables = [&selection[..], &["--section=pre-data", "--section=data"]].concat();
        let rest = [&selection[..], &["--section=post-data"]].concat();
        let log = &target.system.logs[0];
        let mut is_clean = self.restore(log, &file, &tables).await?;
        is_clean &= self.restore_databases(target).await?;
        is_clean &= self.restore(log, &file, &rest).await?;
        Ok(is_clean)
    }

    async fn restore_databases(&self, target: &Target) -> Result<bool, Failure> {
        let runs = target.system.databases.iter().map(|database| async move {
            let loses_log = target.had_log(database) && target.separate_log().is_some();
            let selection = loses_log.then_some("--exclude-schema=pactum");
            self.restore(database, &target.file(database), selection.as_slice()).await
        });
        Ok(!try_join_all(runs).await?.contains(&false))
    }

    async fn restore(&self, database: &Database, file: &Path, selection: &[&str]) -> Result<bool, Failure> {
        let mut arguments = self.options.clone();
        arguments.extend(selection.iter().map(OsString::from));
        arguments.extend(["--".into(), file.into()]);
        let mut program = Program::start("pg_restore", &arguments, database, self.output)?;
        let status = program.wait().await?;
        match status.code() {
            Some(0) => Ok(true),
            // It has stopped, or has gone on after errors. Only the database shows which.
            Some(1) => Ok(false),
            _ => Err(program.failure(status)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_found_in_each_spelling() {
        for option in ["--create", "--cr", "-C", "-cC", "-dshop", "--dbname=shop"] {
            assert!(find(&[option.to_owned()], &ELSEWHERE).is_some(), "{option}");
        }
        for option in ["--clean", "--data-only", "--filter=list", "-Nshop", "-j4", "shop"] {
            assert_eq!(find(&[option.to_owned()], &ELSEWHERE), None, "{option}");
        }
    }
}
