//! The nodes of a cluster as a table.

use std::collections::BTreeMap;

use super::table::{render, table};
use super::view::NodeView;

/// Renders a table with one row for each pair of host and version. The row says how many processes of each role run there.
pub(crate) fn by_host(nodes: &[NodeView]) -> String {
    let mut groups: BTreeMap<(&str, &str), Vec<&NodeView>> = BTreeMap::new();
    for node in nodes {
        let [host, version] = [&node.host, &node.version].map(|text| text.as_deref().unwrap_or("unknown"));
        groups.entry((host, version)).or_default().push(node);
    }

    let mut list = table(["HOST", "VERSION", "PROCESSES"]);
    for ((host, version), nodes) in groups {
        list.add_row([host, version, &processes(&nodes)]);
    }
    render(&list)
}

fn processes(nodes: &[&NodeView]) -> String {
    let mut counts: BTreeMap<(bool, &str), usize> = BTreeMap::new();
    for node in nodes {
        *counts.entry((node.vanished, &node.role)).or_default() += 1;
    }

    let counted = |((vanished, role), count): ((bool, &str), usize)| {
        let role = if role == "embedded" { "embedded coordinator" } else { role };
        format!(
            "{count} {}{role}{}",
            if vanished { "vanished " } else { "" },
            if count == 1 { "" } else { "s" }
        )
    };
    counts.into_iter().map(counted).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use pactum_proto::v1;

    use super::*;

    #[test]
    fn processes_are_counted_by_host_version_and_role() {
        let node = |host: &str, version: &str, role: &str, vanished| {
            let (host, version, role) = (host.into(), version.into(), role.into());
            NodeView::from(v1::Node { host, version, role, vanished, ..v1::Node::default() })
        };
        let nodes = [
            node("web-1", "0.3.0", "participant", true),
            node("web-1", "0.3.0", "participant", false),
            node("web-1", "0.3.0", "participant", false),
            node("web-1", "0.4.0", "embedded", false),
            node("", "", "coordinator", false),
        ];
        assert_eq!(
            by_host(&nodes),
            "HOST     VERSION  PROCESSES\n\
             unknown  unknown  1 coordinator\n\
             web-1    0.3.0    2 participants, 1 vanished participant\n\
             web-1    0.4.0    1 embedded coordinator"
        );
    }
}
