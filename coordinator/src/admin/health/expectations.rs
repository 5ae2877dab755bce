//! What only an operator knows about a healthy cluster, such as the resources that it must have. An expectation that is not met adds
//! a problem to the list. It never hides one.

use std::time::Duration;

use pactum_proto::v1::{self, Concern};

use crate::status::kind::UNEXPECTED;

/// The options of `pactum check`. The default expects nothing.
#[derive(Clone, Debug, Default)]
pub struct Expectations {
    /// Critical if one of these has no participant.
    pub resources: Vec<String>,
    /// Critical with fewer running coordinators.
    pub coordinators_min: usize,
    /// A warning if the commits of a log in PostgreSQL wait for fewer standbys.
    pub standbys_min: u32,
    /// How long a transaction may be in doubt before that is a warning, and before it is critical.
    pub age_max: [Option<Duration>; 2],
    /// The same for the number of transactions in doubt.
    pub in_doubt_max: [Option<u64>; 2],
}

impl Expectations {
    /// The problems of this overview with those of the expectations, the critical ones first.
    pub fn problems(
        &self,
        info: &v1::GetServerInfoResponse,
        overview: &v1::GetOverviewResponse,
    ) -> Vec<v1::Problem> {
        let mut all = overview.problems.clone();
        let mut add = |concern: Concern, part: &str, cause: String| {
            all.push(v1::Problem { concern: concern.into(), since: None, ..UNEXPECTED.at(part, &cause) });
        };

        let is_attached =
            |name: &String| overview.resources.iter().any(|it| it.resource == *name && it.participants > 0);
        for name in self.resources.iter().filter(|name| !is_attached(name)) {
            add(Concern::Critical, name, format!("{name} is not attached"));
        }
        // The one that has answered runs, even if it is not in the log yet.
        let (running, least) = (info.coordinators.len().max(1), self.coordinators_min);
        if running < least {
            add(Concern::Critical, "coordinators", format!("{running} of {least} coordinators are running"));
        }
        if let Some(v1::LogReplication { required, .. }) = info.log_replication
            && required < self.standbys_min
        {
            add(
                Concern::Warning,
                "standbys",
                format!("each commit waits for {required} of {} standbys", self.standbys_min),
            );
        }

        let totals = overview.waiting.clone().unwrap_or_default();
        let (count, age) = (
            totals.transactions_in_doubt,
            totals.in_doubt_oldest.and_then(|age| Duration::try_from(age).ok()),
        );
        let is_over = |level: usize| {
            self.age_max[level].is_some_and(|max| age >= Some(max))
                || self.in_doubt_max[level].is_some_and(|max| count > max)
        };
        if let Some((_, concern)) =
            [(1, Concern::Critical), (0, Concern::Warning)].into_iter().find(|(level, _)| is_over(*level))
        {
            add(
                concern,
                "in_doubt",
                format!(
                    "{count} transactions are in doubt, the oldest for {} s",
                    age.unwrap_or_default().as_secs()
                ),
            );
        }
        all.sort_by_key(|problem| problem.concern() == Concern::Warning);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expectation_adds_a_problem_and_hides_none() {
        let info = v1::GetServerInfoResponse {
            coordinators: vec![v1::Coordinator::default()],
            log_replication: Some(v1::LogReplication::default()),
            ..Default::default()
        };
        let in_doubt_oldest = Duration::from_secs(20).try_into().ok();
        let overview = v1::GetOverviewResponse {
            problems: vec![v1::Problem {
                id: "listed".into(),
                concern: Concern::Critical.into(),
                ..Default::default()
            }],
            resources: vec![v1::ResourceState {
                resource: "stock".into(),
                participants: 1,
                ..Default::default()
            }],
            waiting: Some(v1::InDoubt { transactions_in_doubt: 7, in_doubt_oldest, ..Default::default() }),
            ..Default::default()
        };
        let (none, seconds) = (Expectations::default, |seconds| Some(Duration::from_secs(seconds)));
        for (expected, added) in [
            (
                Expectations {
                    resources: vec!["stock".into()],
                    coordinators_min: 1,
                    age_max: [seconds(21), None],
                    in_doubt_max: [Some(7); 2],
                    ..none()
                },
                None,
            ),
            (
                Expectations { resources: vec!["orders".into()], ..none() },
                Some(("orders", Concern::Critical)),
            ),
            (Expectations { coordinators_min: 2, ..none() }, Some(("coordinators", Concern::Critical))),
            (Expectations { standbys_min: 1, ..none() }, Some(("standbys", Concern::Warning))),
            (
                Expectations { age_max: [seconds(20), seconds(21)], ..none() },
                Some(("in_doubt", Concern::Warning)),
            ),
            (
                Expectations { in_doubt_max: [Some(1), Some(6)], ..none() },
                Some(("in_doubt", Concern::Critical)),
            ),
        ] {
            let all = expected.problems(&info, &overview);
            assert_eq!(all[0].id, "listed");
            assert_eq!(
                all.get(1).map(|problem| (problem.part.as_str(), problem.concern())),
                added,
                "{expected:?}"
            );
        }
    }
}
