//! Prints data to stdout in one of three formats, and hints, notes and errors to stderr. So scripts can read the data
//! alone.

use std::fmt;
use std::io::{self, IsTerminal as _, Write};

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use clap::ValueEnum;
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::streams::{STDERR, STDOUT, Stream};
use crate::text::harmless;
use crate::times::Times;

/// The format of the data on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Table,
    /// One JSON document.
    Json,
    /// One JSON document per line.
    Jsonl,
}

/// The format of times in tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TimeForm {
    /// 6m12s.
    Relative,
    /// 2026-01-31T02:41:18Z.
    Iso,
    /// Seconds since 1970.
    Unix,
}

/// When to use colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless `NO_COLOR` is set.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// The settings for printing.
#[derive(Clone, Debug)]
pub struct Output {
    /// The format of the data on stdout.
    pub format: Format,
    /// Only data and errors: no hints.
    pub quiet: bool,
    /// Never ask for confirmation.
    pub no_input: bool,
    /// The format of times. With `None`, ages are relative and points in time are in ISO 8601.
    pub time: Option<TimeForm>,
    /// When to use colours.
    pub color: Color,
}

const ERROR: Style = AnsiColor::Red.on_default().bold();
const HINT: Style = AnsiColor::Cyan.on_default();

impl Output {
    /// Sets the use of colours for code that prints without this value, such as the log.
    pub fn set_global_color(&self) {
        self.color().write_global();
    }

    fn color(&self) -> ColorChoice {
        match self.color {
            Color::Auto => ColorChoice::Auto,
            Color::Always => ColorChoice::Always,
            Color::Never => ColorChoice::Never,
        }
    }

    /// The format of times, with ages relative to now.
    pub fn times(&self) -> Times {
        Times::new(self.time, jiff::Timestamp::now())
    }

    /// Whether the user can be asked: the output is for people, and stdin is a terminal.
    pub fn can_ask(&self) -> bool {
        self.for_people() && !self.no_input && io::stdin().is_terminal()
    }

    /// Prints text for people. On a terminal it replaces the previous text.
    ///
    /// # Errors
    /// Stdout cannot be written.
    pub fn screen(&self, text: impl fmt::Display) -> Result<(), Failure> {
        if Self::is_screen() {
            // Moves the cursor to the top and clears the rest. This flickers less than clearing the whole screen first.
            self.print_data(&format!("\x1b[H\x1b[J{}", harmless(&text.to_string())))
        } else {
            self.text(text)
        }
    }

    /// Whether stdout is a terminal.
    pub fn is_screen() -> bool {
        io::stdout().is_terminal()
    }

    /// Whether the output is for people.
    pub fn for_people(&self) -> bool {
        self.format == Format::Table
    }

    /// Prints text for people to stdout.
    ///
    /// # Errors
    /// Stdout cannot be written. A closed pipe is not an error.
    pub fn text(&self, text: impl fmt::Display) -> Result<(), Failure> {
        self.print_data(&harmless(&text.to_string()))
    }

    fn print_data(&self, text: &str) -> Result<(), Failure> {
        // The pipe is closed in commands such as `pactum tx list | head`.
        match print(&STDOUT, AutoStream::new(io::stdout(), self.color()).current_choice(), &text) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Failure::new(Exit::Failed, "stdout cannot be written").because(&error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Prints a JSON document to stdout: on one line with `-o jsonl`, else indented.
    ///
    /// # Errors
    /// Stdout cannot be written.
    pub fn document(&self, document: &impl Serialize) -> Result<(), Failure> {
        let text = match self.format {
            Format::Jsonl => serde_json::to_string(document),
            Format::Table | Format::Json => serde_json::to_string_pretty(document),
        };
        self.text(text.context("the data cannot be converted to JSON")?)
    }

    /// Prints a JSON document to stdout on one line.
    ///
    /// # Errors
    /// Stdout cannot be written.
    pub fn line(&self, document: &impl Serialize) -> Result<(), Failure> {
        self.text(serde_json::to_string(document).context("the data cannot be converted to JSON")?)
    }

    /// Prints a hint, such as the next command, to stderr. Only for people, and not with `--quiet`.
    pub fn hint(&self, text: impl fmt::Display) {
        if self.for_people() && !self.quiet {
            self.print_aside(&format!("{HINT}{}{HINT:#}", harmless(&text.to_string())));
        }
    }

    /// Prints text that is not data to stderr.
    pub fn note(&self, text: impl fmt::Display) {
        self.print_aside(&harmless(&text.to_string()));
    }

    fn print_aside(&self, text: &str) {
        // If stderr is closed, the error cannot be reported.
        drop(print(&STDERR, AutoStream::new(io::stderr(), self.color()).current_choice(), &text));
    }

    /// Prints an error to stderr.
    pub fn failure(&self, failure: &Failure) {
        if self.for_people() {
            self.print_aside(&format!("{ERROR}error:{ERROR:#} {}", harmless(&failure.to_string())));
        } else {
            self.note(failure.json());
        }
    }
}

fn print(stream: &'static Stream, color: ColorChoice, text: &dyn fmt::Display) -> io::Result<()> {
    let mut line = AutoStream::new(Vec::new(), color);
    writeln!(line, "{text}")?;
    stream.print(&line.into_inner())
}
