//! Which calls need what: one table for every rpc of a coordinator. Calls that are not in the table are refused.

use crate::identities::Identity;
use crate::operator::Role;

/// What a call needs of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needed {
    /// Nothing: the answer says nothing about transactions.
    Nothing,
    /// Any identity.
    Identity,
    /// An identity that is an application.
    Application,
    /// An identity with resources of its own.
    Participant,
    /// At least this role on the admin address.
    Role(Role),
}

impl Needed {
    /// Whether this identity has what is needed.
    pub fn is_met_by(self, identity: &Identity) -> bool {
        match self {
            Self::Nothing | Self::Identity => true,
            Self::Application => identity.is_application,
            Self::Participant => !identity.resources.is_empty(),
            Self::Role(role) => identity.role.is_some_and(|own| own >= role),
        }
    }
}

/// The table. Planning changes nothing, so viewers may do it.
const CALLS: [(&str, &str, Needed); 46] = {
    use Needed::{Application, Identity, Nothing, Participant, Role as Of};
    const ADMIN: &str = "pactum.v1.AdminService";
    const TRANSACTIONS: &str = "pactum.v1.TransactionsService";
    const PROBLEMS: &str = "pactum.v1.ProblemsService";
    const HTTP: &str = "v1";
    [
        (TRANSACTIONS, "Begin", Application),
        (TRANSACTIONS, "Submit", Application),
        (TRANSACTIONS, "Commit", Application),
        (TRANSACTIONS, "Abort", Application),
        (TRANSACTIONS, "GetTransaction", Application),
        (TRANSACTIONS, "Pipeline", Application),
        // The same as plain HTTP.
        (HTTP, "draw", Application),
        (HTTP, "begin", Application),
        (HTTP, "submit", Application),
        (HTTP, "commit", Application),
        (HTTP, "abort", Application),
        (HTTP, "ask", Application),
        ("pactum.v1.ParticipantsService", "Attach", Participant),
        // Applications and participants both follow the waiting rule, and any operator sees more than these calls tell.
        ("pactum.v1.DecisionsService", "GetDecided", Identity),
        ("pactum.v1.VisibilityService", "GetHidden", Identity),
        ("pactum.v1.VisibilityService", "GetEnlisted", Identity),
        ("pactum.v1.OutagesService", "GetStalled", Identity),
        ("pactum.v1.OutagesService", "ReportOutage", Participant),
        ("pactum.v1.EvidenceService", "GetNeeded", Participant),
        ("pactum.v1.EvidenceService", "GetLatestCommits", Participant),
        ("pactum.v1.EvidenceService", "ReportLostLocks", Participant),
        ("pactum.v1.RelaysService", "GetUnfinished", Application),
        ("pactum.v1.ReportsService", "Report", Participant),
        // It also needs `Identity::takes_snapshots`.
        ("pactum.v1.SnapshotsService", "TakeSnapshot", Application),
        (ADMIN, "GetServerInfo", Of(Role::Viewer)),
        (ADMIN, "GetConfig", Of(Role::Viewer)),
        (ADMIN, "GetLogStatus", Of(Role::Viewer)),
        (ADMIN, "ListTransactions", Of(Role::Viewer)),
        (ADMIN, "InspectTransaction", Of(Role::Viewer)),
        (ADMIN, "WatchTransaction", Of(Role::Viewer)),
        (ADMIN, "WatchTransactions", Of(Role::Viewer)),
        (ADMIN, "ListBranches", Of(Role::Viewer)),
        (ADMIN, "ListHeuristics", Of(Role::Viewer)),
        (ADMIN, "ListParticipants", Of(Role::Viewer)),
        (ADMIN, "PlanAct", Of(Role::Viewer)),
        (ADMIN, "PerformAct", Of(Role::Operator)),
        (ADMIN, "GetHistory", Of(Role::Viewer)),
        (ADMIN, "ListAudit", Of(Role::Viewer)),
        (PROBLEMS, "GetOverview", Of(Role::Viewer)),
        (PROBLEMS, "PlanProblemAct", Of(Role::Viewer)),
        (PROBLEMS, "PerformProblemAct", Of(Role::Operator)),
        ("grpc.health.v1.Health", "Check", Nothing),
        ("grpc.health.v1.Health", "Watch", Nothing),
        ("grpc.health.v1.Health", "List", Nothing),
        // Reflection returns only public names, but needs an identity all the same.
        ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo", Identity),
        ("grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo", Identity),
    ]
};

/// What the call with this gRPC path needs; `None` if it is not in the table.
pub fn needed(path: &str) -> Option<Needed> {
    let (service, call) = path.strip_prefix('/')?.split_once('/')?;
    CALLS.iter().find(|(of, name, _)| *of == service && *name == call).map(|(_, _, needed)| *needed)
}

/// Whether a path is a gRPC call. Only those have a dot in their first segment.
pub(crate) fn is_call(path: &str) -> bool {
    path.trim_start_matches('/').split('/').next().is_some_and(|service| service.contains('.'))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;

    use super::*;

    /// Reads the protocol's descriptors, so that this test fails when a new call is missing from the table.
    #[test]
    fn every_call_of_the_protocol_is_in_the_table() {
        let files = prost_types::FileDescriptorSet::decode(pactum_proto::FILE_DESCRIPTOR_SET).unwrap();
        let mut listed: BTreeSet<String> =
            CALLS.iter().map(|(service, name, _)| format!("/{service}/{name}")).collect();
        assert_eq!(listed.len(), CALLS.len(), "a call is listed twice");
        let mut found = 0;
        for file in &files.file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    let needed = needed(&path).unwrap_or_else(|| panic!("{path} is not in the table"));
                    assert!(listed.remove(&path), "{path}");
                    let is_act = ["PerformAct", "PerformProblemAct"].contains(&method.name());
                    assert_eq!(needed == Needed::Role(Role::Operator), is_act, "{path}");
                    let is_for_waiting =
                        ["GetDecided", "GetHidden", "GetEnlisted", "GetStalled"].contains(&method.name());
                    assert_eq!(needed == Needed::Identity, is_for_waiting, "{path}");
                    assert_ne!(needed, Needed::Nothing, "{path}");
                    found += 1;
                }
            }
        }
        assert!(found > 20, "{found}");
        let is_other = |path: &String| path.starts_with("/grpc.") || path.starts_with("/v1/");
        assert!(listed.iter().all(is_other), "{listed:?}");
    }

    #[test]
    fn what_is_not_in_the_table_is_nobodys() {
        for path in [
            "",
            "/",
            "/pactum.v1.AdminService",
            "/pactum.v1.AdminService/",
            "/pactum.v1.AdminService/DropEverything",
            "/pactum.v1.AdminService/ServerReflectionInfo",
            "/pactum.v1.AdminService/Begin",
            "/pactum.v1.TransactionsService/PerformAct",
            "/grpc.reflection.v1.ServerReflection/PerformAct",
        ] {
            assert_eq!(needed(path), None, "{path}");
        }
        assert_eq!(needed("/grpc.health.v1.Health/Check"), Some(Needed::Nothing));
    }
}
