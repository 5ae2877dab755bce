//! Checks the settings of a server that durable storage can replace, and shows whether the storage is declared so.

use pactum_guards::durability::{Protection, REPLACEABLE};

use super::finding::Finding;

/// Findings about those of the settings that `value_of` knows.
pub(super) fn of_settings<'a>(
    about: &str,
    value_of: impl Fn(&str) -> Option<&'a str>,
    is_declared: bool,
) -> Vec<Finding> {
    let judged = REPLACEABLE.into_iter().filter_map(|(name, cure)| {
        let value = value_of(name)?;
        Some(match Protection::of(value, is_declared) {
            Protection::Server => Finding::ok(about, name, value),
            Protection::Storage => Finding::ok(about, name, format!("{value}: left to the storage")),
            Protection::Missing => Finding::bad(about, name, value)
                .next(format!("{cure}. Otherwise a crash can lose or damage commits")),
        })
    });
    judged.chain(is_declared.then(|| declared(about))).collect()
}

/// Says that the storage is declared durable.
pub(super) fn declared(about: &str) -> Finding {
    Finding::ok(about, "durable storage", "declared by a setting; Pactum cannot check it")
}
