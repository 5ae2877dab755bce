//! The log on stderr. Most commands log only warnings, so that their output stays readable. `serve` and `dev` log more.

use pactum_terminal::streams::Log;
use tracing_subscriber::EnvFilter;

use crate::failure::Failure;
use crate::global::{Global, LogFormat};

/// The default log filter of most commands. It leaves out sqlx's warnings about slow statements.
pub(crate) const USUAL: &str = "warn,sqlx=error";

/// The default log filter of `serve` and `dev`: each change of state, and warnings of the database driver.
pub(crate) const SERVING: &str = "info,sqlx=warn";

/// The default log filter of the demo. It kills processes, so warnings about broken connections are expected.
#[cfg(feature = "demo")]
pub(crate) const DEMO: &str = "error";

/// Sets up the log. The filter is `PACTUM_LOG_LEVEL`, else `RUST_LOG`, else that of `--verbose`, else `unasked`.
pub(crate) fn start(global: &Global, unasked: &str) -> Result<(), Failure> {
    let asked = ["PACTUM_LOG_LEVEL", "RUST_LOG"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()).map(|text| (name, text)));
    let filter = match asked {
        Some((name, text)) => EnvFilter::try_new(&text).map_err(|error| {
            Failure::usage(format!("{name} is not a log filter"))
                .because(&error)
                .next("write it like info or pactum_coordinator=debug,warn")
        })?,
        None => EnvFilter::new(match global.verbose {
            0 => unasked,
            1 => "info,sqlx=warn",
            2 => "info,sqlx=warn,pactum=debug,pactum_core=debug,pactum_coordinator=debug",
            _ => "debug",
        }),
    };
    let color = anstream::AutoStream::choice(&std::io::stderr()) != anstream::ColorChoice::Never;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Log).with_ansi(color);
    match global.log_format {
        LogFormat::Text => builder.with_target(false).init(),
        LogFormat::Json => builder.json().init(),
    }
    Ok(())
}
