use tokio::time::advance;

use super::*;
use crate::metrics::Metrics;

struct Shop {
    failures: Failures,
    /// `orders` and `stock`.
    meters: [Arc<ResourceMeter>; 2],
}

impl Shop {
    fn new() -> Self {
        let metrics = Metrics::default();
        Self { failures: Failures::default(), meters: ["orders", "stock"].map(|it| metrics.of_resource(it)) }
    }

    /// Fails three times within the span, and returns what is listed then.
    async fn after(&self, fail: impl Fn()) -> Vec<String> {
        for _ in 0..3 {
            fail();
            advance(FAILURES_SPAN.get() / 2).await;
        }
        self.listed()
    }

    fn listed(&self) -> Vec<String> {
        let told =
            |it: &Series| format!("{} {}", it.resource(), if it.is_urgent { "pages" } else { "warns" });
        self.failures.problems().iter().map(told).collect()
    }

    fn roll_back(&self) {
        self.failures.aborted(&AbortReason::new(AbortKind::Requested, "not found"), None, &self.meters);
    }

    fn commit(&self, has_written: bool) {
        for meter in &self.meters {
            meter.committed(has_written);
        }
    }
}

fn refusal(kind: AbortKind, sqlstate: &str) -> AbortReason {
    AbortReason::of_statement(kind, sqlstate, None, "refused")
}

#[tokio::test(start_paused = true)]
async fn who_has_ended_the_transactions_decides_the_severity() {
    let cases: [(AbortReason, &[&str]); 9] = [
        (refusal(AbortKind::VotedNo, "23514"), &["stock warns"]),
        (refusal(AbortKind::LocalFailure, "ZZ999"), &["stock warns"]),
        (AbortReason::new(AbortKind::VotedNo, "the card is declined"), &["stock warns"]),
        (refusal(AbortKind::VotedNo, "53100"), &["stock pages"]),
        (refusal(AbortKind::Deadline, "57014"), &["stock pages"]),
        (AbortReason::new(AbortKind::NotAttached, "nobody"), &["stock pages"]),
        (AbortReason::new(AbortKind::LocalFailure, "it cannot be prepared"), &["stock pages"]),
        (AbortReason::new(AbortKind::Resolved, "by alice"), &[]),
        (AbortReason::caused_by(AbortCause::Outage, "stock is down"), &[]),
    ];
    for (reason, listed) in cases {
        let shop = Shop::new();
        let vote = || shop.failures.aborted(&reason, Some(&shop.meters[1]), &shop.meters[..1]);
        assert_eq!(shop.after(vote).await, listed, "{reason:?}");

        shop.commit(true);
        assert!(shop.listed().is_empty(), "{reason:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_no_problem_and_neither_are_two_failures_that_are_also_reported() {
    let (shop, full) = (Shop::new(), refusal(AbortKind::LocalFailure, "53100"));
    for _ in 0..100 {
        shop.roll_back();
    }
    assert_eq!(shop.listed(), [""; 0]);

    let shop = Shop::new();
    for _ in 0..2 {
        shop.failures.aborted(&full, None, &shop.meters);
        shop.failures.reported(FailureKind::Application, &full, &shop.meters[1]);
        advance(FAILURES_SPAN.get()).await;
    }
    assert_eq!(shop.listed(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn one_cause_is_listed_once_and_where_it_was_reported() {
    let shop = Shop::new();
    assert_eq!(shop.after(|| shop.roll_back()).await, ["orders warns"]);

    let missing = refusal(AbortKind::LocalFailure, "42P01");
    let fail = |kind| {
        shop.failures.reported(kind, &missing, &shop.meters[1]);
        shop.roll_back();
    };
    assert_eq!(shop.after(|| fail(FailureKind::Application)).await, ["stock warns"]);
    assert_eq!(shop.failures.problems()[0].message, missing.message);
    assert_eq!(shop.after(|| fail(FailureKind::Pactum)).await, ["stock pages"]);
}

#[tokio::test(start_paused = true)]
async fn reads_that_commit_excuse_plain_rollbacks_but_no_failed_statement() {
    let shop = Shop::new();
    let browse = || {
        shop.roll_back();
        shop.commit(false);
    };
    assert_eq!(shop.after(browse).await, [""; 0]);

    let sell = || {
        shop.failures.reported(
            FailureKind::Application,
            &refusal(AbortKind::LocalFailure, "23514"),
            &shop.meters[1],
        );
        browse();
    };
    assert_eq!(shop.after(sell).await, ["stock warns"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_fails_every_five_minutes_is_listed_until_it_succeeds_or_stops() {
    let shop = Shop::new();
    let is_listed_after = async |minutes| {
        shop.roll_back();
        advance(Duration::from_mins(minutes)).await;
        !shop.listed().is_empty()
    };
    for (minutes, is_listed) in
        [(5, false), (5, false), (5, true), (5, true), (16, false), (5, false), (5, false)]
    {
        assert_eq!(is_listed_after(minutes).await, is_listed);
    }

    assert!(is_listed_after(5).await);
    shop.commit(true);
    assert_eq!(shop.listed(), [""; 0]);
    assert!(!is_listed_after(5).await);
}
