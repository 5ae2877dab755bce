//! Reads a coordinator's settings: defaults < file < `PACTUM_*` variables < flags.
//!
//! * [`file`], [`environment`]: read the sources. [`value`]: checks and converts the values.
//!
//! An unknown setting or a wrong value is an error, which names the setting, its source and the correct format. The
//! log's URL may contain a password. It can therefore also come from a file of its own, and no error repeats it.

mod environment;
mod file;
pub(crate) mod gateway;
#[cfg(test)]
mod reference;
mod value;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use pactum_coordinator::Config;
use pactum_coordinator::decision_log::postgres::Credentials;
use serde_json::{Map, Value};

use crate::address;
use crate::failure::Failure;
use crate::typed::unquoted;
use value::{defaults, field_of, is_setting};

/// The sources of settings. Later ones take precedence.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// A TOML file.
    pub(crate) file: Option<PathBuf>,
    /// The environment.
    pub(crate) environment: HashMap<String, String>,
    /// A file that contains the log's URL.
    pub(crate) log_file: Option<PathBuf>,
    /// Keys and values from the command line. Nested keys have a dot.
    pub(crate) flags: Vec<(String, String)>,
    /// The option that set a flag's value, by key. Without an entry it was `--set`.
    pub(crate) options: BTreeMap<String, String>,
}

/// The value of a setting, with its source.
#[derive(Clone)]
struct Given {
    key: String,
    value: Value,
    /// The source in error messages.
    place: String,
    /// The source as `config show` prints it.
    origin: String,
}

impl Sources {
    /// The `PACTUM_*` variables of this process.
    pub(crate) fn environment() -> HashMap<String, String> {
        // No setting has a name or value that is not UTF-8.
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name.starts_with("PACTUM_"))
            .collect()
    }

    /// The credentials in the file with the log's URL, if that is its source. A pipe can be read only once.
    pub(crate) fn log_credentials(&self) -> Option<Credentials> {
        let is_overridden = self.flags.iter().any(|(key, _)| key == "log");
        let path = self.log_file.clone().filter(|path| path.is_file() && !is_overridden)?;
        Some(Credentials::from_url(move || address::read_file(&path, "the log's URL").ok()))
    }

    /// Reads all sources. The result also has the source of each value. Whether a coordinator can be started with these
    /// settings is checked by [`server::check`](crate::server::check).
    pub(crate) fn read(self) -> Result<Config, Failure> {
        self.read_all().map(|(config, _)| config)
    }

    /// The same, with the table `gateway`. So one file serves both commands.
    pub(crate) fn read_all(self) -> Result<(Config, gateway::Settings), Failure> {
        let mut given = match &self.file {
            Some(path) => file::read(path)?,
            None => Vec::new(),
        };
        given.extend(environment::read(&self.environment)?);
        if let Some(path) = &self.log_file {
            let url = address::read_file(path, "the log's URL")?;
            let place = path.display().to_string();
            let origin = format!("file {place}");
            given.push(Given { key: "log".to_owned(), value: url.reveal().into(), place, origin });
        }
        for (key, value) in &self.flags {
            let option = self.options.get(key).map_or("option --set", String::as_str);
            let place = option.split_once(' ').map_or(option, |(_, name)| name);
            given.push(Given {
                key: key.clone(),
                value: unquoted(value).into(),
                place: place.to_owned(),
                origin: option.to_owned(),
            });
        }
        let mut of_gateway = gateway::Settings::default();
        for given in given.extract_if(.., |given| given.key.starts_with(gateway::TABLE)) {
            of_gateway.set(&given.key, &given.value, &given.place, &given.origin)?;
        }
        let place_of = |key: &str| given.iter().find(|given| given.key == key).map(|given| &given.place);
        if let (Some(one), Some(other)) = (place_of("patience"), place_of("unknown_bound")) {
            return Err(Failure::usage("patience and unknown_bound are one setting, and both are set")
                .cause(format!("they are set by {one} and by {other}"))
                .next("keep patience, and remove unknown_bound"));
        }
        let mut settings = Map::new();
        let mut origins = BTreeMap::new();
        for Given { key, value, place, origin } in given {
            if !is_setting(&key) {
                return Err(unknown(&place, &key));
            }
            let value = value::read(field_of(&key), &value).map_err(|problem| {
                Failure::usage(format!("{place}: {key} is {}", problem.found)).next(problem.form)
            })?;
            let key = field_of(&key).to_owned();
            match key.split_once('.') {
                Some((table, part)) => {
                    let table = settings.entry(table).or_insert_with(|| Map::new().into());
                    table[part] = value;
                }
                None => drop(settings.insert(key.clone(), value)),
            }
            origins.insert(key, origin);
        }
        if let Some(tls) = settings.get("tls")
            && let Some(missing) = ["certificate", "key"].iter().find(|part| tls.get(**part).is_none())
        {
            let set =
                origins.iter().find(|(key, _)| key.starts_with("tls.")).map_or("", |(_, origin)| origin);
            return Err(Failure::usage(format!(
                "tls.{missing} is missing: TLS needs a certificate and its key"
            ))
            .cause(format!("tls is set by {set}")));
        }
        let mut config: Config = serde_json::from_value(settings.into())
            .map_err(|_may_repeat_it| Failure::usage("the settings cannot be used together"))?;
        config.origins = origins;
        Ok((config, of_gateway))
    }
}

/// The source of a setting for error messages. For a file it includes the line.
pub(crate) fn place(key: &str, origin: &str) -> String {
    let Some(path) = origin.strip_prefix("file ") else { return origin.to_owned() };
    let settings = file::read(Path::new(path)).unwrap_or_default();
    settings.into_iter().find(|given| given.key == key).map_or_else(|| origin.to_owned(), |given| given.place)
}

fn unknown(place: &str, key: &str) -> Failure {
    // Text in the place of a key may be anything, even a database's URL with a password.
    let is_key =
        key.len() <= 64 && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    let named = if is_key { format!("{key:?}") } else { "with that name".to_owned() };
    let known = defaults();
    let near = known.keys().map(|known| (strsim::levenshtein(known, key), known)).min();
    let near = near.filter(|(letters, _)| *letters <= 3 && letters * 2 <= key.len()).map(|(_, near)| near);
    let failure = Failure::usage(format!("{place}: there is no setting {named}"));
    match near {
        Some(near) => failure.next(format!("did you mean {near}?")),
        None => failure.next(
            "the settings are: ".to_owned()
                + &known.keys().map(String::as_str).collect::<Vec<_>>().join(", "),
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use pactum_coordinator::config::LogUrl;

    use super::environment::{OTHERS, key_of};
    use super::*;

    fn environment(pairs: &[(&str, &str)]) -> HashMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn flags_win_over_the_environment_and_that_over_the_file_and_that_over_defaults() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "lease = '4s'\nheartbeat = '1500ms'\nshards = 3\nretry_cap = '9s'")
            .unwrap();
        let sources = Sources {
            file: Some(file.path().to_owned()),
            environment: environment(&[
                ("PACTUM_LEASE", "5s"),
                ("PACTUM_SHARDS", "5"),
                ("PACTUM_SERVER", "x"),
            ]),
            log_file: None,
            flags: vec![("lease".into(), "6s".into()), ("drain".into(), "9s".into())],
            options: BTreeMap::from([("drain".into(), "option --drain".into())]),
        };
        let config = sources.read().unwrap();
        let path = file.path().display();
        for (key, origin) in [
            ("lease", "option --set".to_owned()),
            ("drain", "option --drain".to_owned()),
            ("shards", "environment PACTUM_SHARDS".to_owned()),
            ("heartbeat", format!("file {path}")),
            ("retry_cap", format!("file {path}")),
            ("retention", "default".to_owned()),
        ] {
            let settings = config.settings();
            let setting = settings.iter().find(|setting| setting.key == key).unwrap();
            assert_eq!(setting.origin, origin, "{key}");
        }
        assert_eq!(config.lease, Duration::from_secs(6));
        assert_eq!(config.shards, 5);
        assert_eq!(config.heartbeat, Duration::from_millis(1500));
        assert_eq!(config.retry_cap, Duration::from_secs(9));
        assert_eq!(config.drain, Duration::from_secs(9));
        assert_eq!(config.retention, Config::default().retention);
    }

    #[test]
    fn the_patience_has_two_names() {
        for (variable, key) in [("PACTUM_PATIENCE", "unknown_bound"), ("PACTUM_UNKNOWN_BOUND", "patience")] {
            let read = |flags| {
                Sources { environment: environment(&[(variable, "5s")]), flags, ..Sources::default() }.read()
            };
            assert_eq!(read(vec![]).unwrap().unknown_bound.as_secs(), 5);
            assert!(read(vec![(key.into(), "7s".into())]).unwrap_err().line().contains("both are set"));
        }
    }

    #[test]
    fn a_log_on_several_servers_is_a_list_in_a_file_and_words_in_a_variable() {
        let urls = ["postgres://a/log", "postgres://b/log", "postgres://c/log"];
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("log = {urls:?}")).unwrap();
        let in_file = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        let in_environment =
            Sources { environment: environment(&[("PACTUM_LOG", &urls.join("\n"))]), ..Sources::default() };
        for sources in [in_file, in_environment] {
            let servers = sources.read().unwrap().log.unwrap().servers().unwrap();
            assert_eq!(servers.iter().map(LogUrl::reveal).collect::<Vec<_>>(), urls);
        }
    }

    #[test]
    fn an_unknown_key_is_named_wherever_it_stands() {
        let in_environment =
            Sources { environment: environment(&[("PACTUM_LEESE", "5s")]), ..Sources::default() };
        let text = in_environment.read().unwrap_err().to_string();
        assert!(text.contains("PACTUM_LEESE") && text.contains("did you mean lease?"), "{text}");

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "leese = '4s'").unwrap();
        let in_file = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        let text = in_file.read().unwrap_err().to_string();
        assert!(text.contains("leese") && text.contains(file.path().to_str().unwrap()), "{text}");

        let in_flags = Sources { flags: vec![("tls.sert".into(), "x".into())], ..Sources::default() };
        assert!(in_flags.read().unwrap_err().to_string().contains("tls.sert"));
    }

    /// `serve` refuses unknown variables, so it must know those of the other commands.
    #[test]
    fn every_variable_of_the_command_is_known_as_no_setting_or_as_one() {
        use clap::CommandFactory;

        fn variables(command: &clap::Command, found: &mut BTreeSet<String>) {
            let of = |arg: &clap::Arg| Some(arg.get_env()?.to_str()?.to_owned());
            found.extend(command.get_arguments().filter_map(of));
            command.get_subcommands().for_each(|command| variables(command, found));
        }
        let mut found = BTreeSet::new();
        variables(&crate::args::Cli::command(), &mut found);
        assert!(found.len() > 15, "{found:?}");
        // OpenTelemetry's own name. Only variables that begin with PACTUM_ are refused.
        found.remove("OTEL_EXPORTER_OTLP_ENDPOINT");
        for variable in found {
            let known = OTHERS.contains(&variable.as_str()) || is_setting(&key_of(&variable));
            assert!(known, "{variable}");
        }
    }

    #[test]
    fn nested_keys_are_joined_by_double_underscores() {
        let sources = Sources {
            environment: environment(&[("PACTUM_TLS__CERTIFICATE", "c.pem"), ("PACTUM_TLS__KEY", "k.pem")]),
            ..Sources::default()
        };
        let config = sources.read().unwrap();
        assert_eq!(config.origins["tls.key"], "environment PACTUM_TLS__KEY");
        assert_eq!(config.tls.unwrap().certificate, PathBuf::from("c.pem"));

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "[tls]\ncertificate = 'c.pem'\nkey = 'k.pem'").unwrap();
        let config = Sources { file: Some(file.path().to_owned()), ..Sources::default() }.read().unwrap();
        assert_eq!(config.origins["tls.key"], format!("file {}", file.path().display()));
    }

    #[test]
    fn the_log_comes_from_a_file_and_its_password_is_never_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "postgres://u:canary@h/db\n").unwrap();
        let sources = Sources {
            environment: environment(&[("PACTUM_LOG", "memory:")]),
            log_file: Some(file.path().to_owned()),
            ..Sources::default()
        };
        let config = sources.read().unwrap();
        assert_eq!(config.log.as_ref().unwrap().reveal(), "postgres://u:canary@h/db");
        assert_eq!(config.origins["log"], format!("file {}", file.path().display()));
        assert!(!format!("{config:?}").contains("canary"));

        let wrong = Sources {
            environment: environment(&[("PACTUM_LOG", "postgres://u:canary@h/db"), ("PACTUM_LEASE", "soon")]),
            ..Sources::default()
        };
        assert!(!wrong.read().unwrap_err().to_string().contains("canary"));
    }
}
