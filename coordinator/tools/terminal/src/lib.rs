//! The output of the `pactum` command, for people and for scripts.
//!
//! * [`Output`]: prints data to stdout in the chosen format, and hints, notes and errors to stderr.
//! * [`Failure`] and [`Exit`]: errors and exit codes.
//! * [`streams`]: writes to stdout and stderr, so that no work waits for their readers. [`panics`]: ends a command at a panic.
//! * [`table`] and [`times`]: the format of tables, ids, ages and times.

pub mod exit;
pub mod failure;
pub mod output;
pub mod panics;
pub mod streams;
pub mod table;
pub mod text;
pub mod times;

use std::time::Duration;

pub use exit::Exit;
pub use failure::{Context, Failure};
pub use output::Output;

/// Parses a duration such as `5s`, `1m 30s` or `250ms`.
///
/// # Errors
/// The text is not a duration, has the unit `M`, or is more than 10 000 years. The error shows the correct format.
pub fn duration(text: &str) -> Result<Duration, String> {
    /// Every clock can add this many years of 365.25 days.
    const LONGEST: Duration = Duration::from_hours(10_000 * 8766);
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err(String::from("M could mean minutes or months; write min or months"));
    }
    let length = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write it like 5s, 250ms or 1m30s"))?;
    if length > LONGEST { Err(String::from("at most 10000 years are allowed")) } else { Ok(length) }
}
