//! The ids that a store saves: those of prepared branches, and *labels*, which are random ids that identify the store.
//! *Marks* are further ids without changes: one names the store's resource, and one each branch that an operator has
//! rolled back. Each has a fixed ending, so that the name of a temporary file is never taken for one.
//!
//! Their format is persistent and shared with the Python SDK, so it must not change.

use std::collections::BTreeSet;

use pactum_core::id::PreparedName;
use uuid::Uuid;

const LABEL_PREFIX: &str = "pactum_store_";
const OWNER_SUFFIX: &str = "_owner";

/// The ids that a store has listed, split into labels, branches and marks.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The store's labels, oldest first. There are several if instances of a service started on an empty store at the
    /// same time.
    pub(super) labels: BTreeSet<String>,
    pub(super) branches: BTreeSet<PreparedName>,
    pub(super) marks: BTreeSet<String>,
}

impl Contents {
    pub(super) fn read(ids: Vec<String>) -> Self {
        let branches = ids.iter().filter_map(|id| name_of(id)).collect();
        let ours = ids.into_iter().filter(|id| id.starts_with(LABEL_PREFIX));
        let (labels, marks) = ours.partition(|id| is_label(id));
        Self { labels, branches, marks }
    }

    /// The names of the resources that have claimed this store.
    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        self.marks.iter().filter_map(|id| id.strip_prefix(LABEL_PREFIX)?.strip_suffix(OWNER_SUFFIX))
    }
}

/// Returns the id of a branch: its prepared name with hyphens instead of colons, which some file systems refuse.
pub(crate) fn id_of(name: &PreparedName) -> String {
    name.to_string().replace(':', "-")
}

/// Parses an id back into a prepared name. The cluster's name may itself contain hyphens, so the id is split from the
/// right.
fn name_of(id: &str) -> Option<PreparedName> {
    let mut parts: Vec<&str> = id.strip_prefix("pactum-")?.rsplitn(4, '-').collect();
    parts.reverse();
    format!("{}{}", PreparedName::PREFIX, parts.join(":")).parse().ok().filter(|name| id_of(name) == id)
}

pub(super) fn owner_mark(resource: &str) -> String {
    format!("{LABEL_PREFIX}{resource}{OWNER_SUFFIX}")
}

pub(super) fn overruled_mark(name: &PreparedName) -> String {
    format!("{LABEL_PREFIX}{}_{:016x}_overruled", name.id.gid.as_uuid().simple(), name.branch.number())
}

pub(super) fn new_label() -> String {
    format!("{LABEL_PREFIX}{}", Uuid::now_v7().simple())
}

fn is_label(id: &str) -> bool {
    id.strip_prefix(LABEL_PREFIX).is_some_and(|random| Uuid::try_parse(random).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_ids_are_read_and_names_of_temporary_files_are_not() {
        let id = "pactum-my-log-00000000000000000000000000000007-00000000000000000000000000000009-000000000000000b";
        let label = "pactum_store_019b76da00007000800000000000002a";
        let mut listed = vec![format!("{id}.tmp"), format!("{label}.tmp"), format!(".{id}")];
        listed.extend(
            [id, label, "pactum_store_shelf_owner.tmp"]
                .iter()
                .flat_map(|whole| (0..=whole.len()).map(|length| whole[..length].to_owned())),
        );

        let contents = Contents::read(listed);
        assert_eq!(contents.branches.iter().map(id_of).collect::<Vec<_>>(), [id]);
        assert_eq!(contents.owners().collect::<Vec<_>>(), ["shelf"]);
        assert_eq!(
            overruled_mark(contents.branches.first().unwrap()),
            "pactum_store_00000000000000000000000000000009_000000000000000b_overruled"
        );
        assert_eq!(Vec::from_iter(contents.labels), [label]);
    }
}
