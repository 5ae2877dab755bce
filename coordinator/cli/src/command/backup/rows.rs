//! Checksums of the rows in the script of a dump. A restore can change the order of rows and of inherited columns, so neither counts.

use std::hash::{DefaultHasher, Hash, Hasher as _};

/// How well the text of a restored row agrees with that in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Likeness {
    Same,
    /// The database has another encoding, in which `jsonb` and `tsvector` sort words differently.
    Recoded,
    /// The file was written with unknown settings, so rows can only be counted.
    Unknown,
}

/// The columns of one `COPY`.
pub(super) struct Columns(Vec<u64>);

impl Columns {
    pub(super) fn of(statement: &str) -> Self {
        let mut is_quoted = false;
        let parts = statement.split(|letter| {
            is_quoted ^= letter == '"';
            !is_quoted && matches!(letter, '(' | ',' | ')')
        });
        // Which names need quotes depends on the version.
        Self(parts.skip(1).map(|name| checksum(&name.trim().replace('"', ""))).collect())
    }

    pub(super) fn checksum(&self, row: &mut [u8], likeness: Likeness) -> u64 {
        if likeness == Likeness::Unknown {
            return 0;
        }
        let mut sum = 0_u64;
        for (column, value) in self.0.iter().zip(row.split_mut(|byte| matches!(byte, b'\t' | b'\n'))) {
            if likeness == Likeness::Recoded && !value.is_ascii() {
                value.sort_unstable();
            }
            sum = sum.wrapping_add(checksum(&(column, value)));
        }
        // Otherwise two rows could exchange their values unnoticed.
        checksum(&sum)
    }
}

fn checksum(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
