//! Operators find a transaction in the console, read why it waits, and act on it.

use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_proto::v1::problems_service_client::ProblemsServiceClient;
use pactum_test_kit::Cut;
use pactum_test_kit::wait::until;
use pactum_tests::cluster::{Cluster, config};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::console::browser::{Browser, Kind};
use crate::console::scene::Scene;

/// The last six digits of a gid, which operators type to confirm.
pub(crate) fn tail(gid: &str) -> &str {
    &gid[gid.len() - 6..]
}

/// Fills in the form of a plan and sends it.
pub(crate) async fn confirm(browser: &Browser, reason: &str) {
    let wanted = browser.find("label[for=confirmation] code").await.text().await.unwrap();
    browser.fill("#reason", reason).await;
    browser.fill("#confirmation", &wanted).await;
    browser.click_on("form[action='/act'] button").await;
}

pub(super) async fn the_console_shows_why_a_branch_waits_and_refuses_to_abort_a_commit(
    browser: &mut Browser,
) {
    let scene = Scene::start().await;
    let gid = scene.in_doubt().await;
    browser.enter(scene.url(), Kind::DESK).await;

    browser.page_says("/transactions?show=in-doubt", "bank-b").await;
    browser.screenshot("in-doubt").await;
    browser.click_on("[data-row]").await;
    browser.says("Waiting for").await;
    let text = browser.text().await;
    assert!(browser.path().await.contains(&gid), "{}", browser.path().await);
    assert!(text.contains("committing") && text.contains("bank-b"), "{text}");
    assert!(text.contains("app=pay"), "labels are shown: {text}");
    assert!(text.contains("attempt"), "{text}");
    assert!(browser.count("svg.timeline rect").await > 0, "the timeline is drawn: {text}");
    browser.screenshot("transaction").await;
    // The script in the label was not run.
    assert_ne!(browser.client.title().await.unwrap(), "owned");

    // It is not offered, but somebody may have the link.
    assert!(!text.contains("Resolve"), "{text}");
    browser.page_says(&format!("/act?do=resolve&gid={gid}"), "It would be refused").await;
    let text = browser.text().await;
    assert!(text.contains("PACTUM-0007"), "{text}");
    assert!(text.contains("pactum tx resolve"), "the command to copy is shown: {text}");
    assert_eq!(browser.count("form[action='/act']").await, 0, "there is no form");
    browser.screenshot("plan-refused").await;
    browser.click_shows("PACTUM-0007", "ALREADY_COMMITTED").await;

    scene.repair();
    assert_eq!(browser.problems().await, Vec::<String>::new());
    scene.end(browser).await;
}

pub(super) async fn an_undecided_transaction_is_resolved_and_the_audit_shows_the_reason(
    browser: &mut Browser,
) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    let (tx, gid) = scene.undecided(&pactum).await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says(&format!("/act?do=resolve&gid={gid}"), "What would be done").await;
    assert!(browser.text().await.contains("pactum tx resolve"));
    browser.screenshot("plan").await;
    // The plan alone has changed nothing.
    browser.page_says(&format!("/transactions/{gid}"), "active").await;

    // With a wrong confirmation nothing is done.
    browser.go(&format!("/act?do=resolve&gid={gid}")).await;
    browser.fill("#reason", "the application is gone").await;
    browser.fill("#confirmation", "000000").await;
    browser.click_on("form[action='/act'] button").await;
    browser.says("Nothing was done").await;
    let kept = browser.find("#reason").await.prop("value").await.unwrap();
    assert_eq!(kept.as_deref(), Some("the application is gone"), "the form keeps the text");

    browser.fill("#who", "night shift").await;
    confirm(browser, "the application is gone").await;
    browser.says("Done").await;
    let text = browser.text().await;
    assert!(text.contains("Recorded as entry"), "{text}");
    browser.screenshot("done").await;
    drop(tx);

    browser.page_says("/audit", "resolve").await;
    let text = browser.text().await;
    assert!(text.contains("the application is gone") && text.contains("night shift"), "{text}");
    assert!(text.contains("begun") && text.contains("done"), "{text}");
    browser.screenshot("audit").await;
    browser.click_shows("Verify the chain", "The audit is intact").await;
    browser.screenshot("audit-verified").await;
    assert_eq!(browser.problems().await, Vec::<String>::new());
    scene.end(browser).await;
}

pub(super) async fn an_outdated_plan_is_refused_with_what_changed(browser: &mut Browser) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    let (tx, gid) = scene.undecided(&pactum).await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says(&format!("/act?do=resolve&gid={gid}"), "What would be done").await;
    // Meanwhile the application commits. One branch cannot end yet, because bank-b has lost its database.
    scene.database.arm(Cut::Outage, "COMMIT PREPARED");
    let (outcome, ()) =
        futures::join!(async { tx.commit().wait_decision().outcome().await }, scene.database.fired(1));
    assert!(outcome.unwrap().is_committed());
    confirm(browser, "too late").await;
    browser.says("The state has changed since you looked").await;
    browser.says("It would be refused").await;
    let changed = browser.find("#changed").await.text().await.unwrap();
    assert!(changed.contains("the log says commit"), "the change is shown: {changed}");
    assert!(!changed.contains("its coordinator is this one"), "only the change is shown: {changed}");
    browser.screenshot("plan-changed").await;
    scene.end(browser).await;
}

pub(super) async fn the_console_works_without_javascript(browser: &mut Browser) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    let (tx, gid) = scene.undecided(&pactum).await;
    browser.enter(scene.url(), Kind { javascript: false, ..Kind::DESK }).await;
    browser.page_says("/transactions", tail(&gid)).await;
    // No script runs: a button that needs one stays hidden.
    assert!(!browser.find("#pause").await.is_displayed().await.unwrap());
    browser.fill("#filter", "name=nothing-of-that-name").await;
    browser.click_shows("Show", "No transaction matches").await;
    browser.fill("#filter", "unknown-key=1").await;
    browser.click_shows("Show", "PACTUM-0001").await;
    // The coordinator learns name and labels only with the request to commit.
    browser.fill("#filter", "resource=bank-a state=active").await;
    browser.click_shows("Show", tail(&gid)).await;
    browser.click_on("[data-row]").await;
    browser.says("Next step").await;
    browser.click_shows("Ask the databases", "open, not prepared").await;
    browser.click("Resolve").await;
    confirm(browser, "by hand, without a script").await;
    browser.says("Recorded as entry").await;
    drop(tx);
    scene.end(browser).await;
}

pub(super) async fn an_open_page_updates_itself_and_can_be_paused(browser: &mut Browser) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says("/transactions", "No transaction matches").await;
    browser.run("window.untouched = true").await;
    let (first, gid) = scene.undecided(&pactum).await;
    browser.says(tail(&gid)).await;
    assert_eq!(browser.run("return window.untouched").await, json!(true), "the page was not loaded again");

    browser.press("p").await;
    let (second, later) = scene.undecided(&pactum).await;
    let mut admin = AdminServiceClient::connect(scene.url()).await.unwrap();
    let listed = admin.list_transactions(v1::ListTransactionsRequest::default()).await.unwrap();
    assert_eq!(listed.into_inner().transactions.len(), 2);
    assert!(!browser.text().await.contains(tail(&later)), "it is paused");
    browser.press("p").await;
    browser.says(tail(&later)).await;

    // Keys: `j` moves down the list, `/` goes to the filter.
    browser.press("j").await;
    browser.press("j").await;
    let active = browser.client.active_element().await.unwrap();
    assert!(active.attr("data-row").await.unwrap().is_some());
    assert!(active.attr("href").await.unwrap().unwrap().contains(&gid), "the older one comes second");
    browser.press("/").await;
    let active = browser.client.active_element().await.unwrap();
    assert_eq!(active.attr("id").await.unwrap().as_deref(), Some("filter"));
    // An update does not replace what the operator is typing.
    browser.fill("#filter", "name=tr").await;
    let _aborted = first.abort().await.unwrap();
    until("the note that the page is outdated", async || {
        browser.text_of("#live").await.contains("Changed since")
    })
    .await;
    let typed = browser.find("#filter").await.prop("value").await.unwrap();
    assert_eq!(typed.as_deref(), Some("name=tr"));
    assert_eq!(browser.problems().await, Vec::<String>::new());
    let _aborted = second.abort().await.unwrap();
    scene.end(browser).await;
}

pub(super) async fn a_viewer_sees_plans_and_cannot_act(browser: &mut Browser) {
    let (operator, viewer) = ("operator-".repeat(6), "viewer-".repeat(6));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("tokens.toml");
    let entry = |name: &str, role: &str, token: &str| {
        let hash = hex::encode(Sha256::digest(token.as_bytes()));
        format!("[[token]]\nname = \"{name}\"\nrole = \"{role}\"\nsha256 = \"{hash}\"\n")
    };
    std::fs::write(&path, entry("alice", "operator", &operator) + &entry("wall", "viewer", &viewer)).unwrap();
    let scene = Scene::start().await;
    scene.in_doubt().await;
    // A second coordinator, which asks for a token.
    let config = pactum_coordinator::Config { admin_tokens: Some(path), ..config() };
    let guarded = Cluster::start_on(&scene.cluster.log_url, config).await;
    browser.visit(guarded.coordinator.admin_url(), Kind::DESK).await;

    browser.page_says("/transactions?show=in-doubt", "Log in").await;
    browser.screenshot("login").await;
    browser.fill("#token", "not-a-token-of-anybody-at-all-0123456789").await;
    browser.click_shows("Log in", "This token is not known.").await;
    browser.fill("#token", &viewer).await;
    browser.click_shows("Log in", "In doubt").await;
    assert_eq!(browser.path().await, "/transactions?show=in-doubt", "the page that was asked for");
    browser.go("/act?do=release").await;
    browser.screenshot("plan-viewer").await;
    assert_eq!(browser.count("form[action='/act']").await, 0);
    // The request is refused, too, if it is sent without the form.
    let sent = browser
        .run(
            "const seal = document.querySelector('input[name=seal]').value;
             const body = new URLSearchParams({do: 'release', incarnation: '', seal, reason: 'x', confirmation: 'x', plan_hash: 'x'});
             return fetch('/act', {method: 'POST', body}).then(r => r.status)",
        )
        .await;
    assert!(matches!(sent.as_u64(), Some(400..=499)), "{sent}");

    // This coordinator has no participant, and shows the incident that the other one sees.
    browser.page_says("/", "bank-b: database down").await;
    browser.click_shows("Retry all", "Give the command above to an operator").await;
    assert_eq!(browser.count("form[action='/act']").await, 0);
    let mut plan = tonic::Request::new(v1::PlanProblemActRequest {
        problem: "database_down:bank-b".to_owned(),
        action: "retry".to_owned(),
    });
    plan.metadata_mut().insert("authorization", format!("Bearer {viewer}").parse().unwrap());
    let mut problems = ProblemsServiceClient::connect(guarded.coordinator.admin_url()).await.unwrap();
    let plan = problems.plan_problem_act(plan).await.unwrap().into_inner().plan.unwrap();
    let complete_form = format!(
        "const seal = document.querySelector('input[name=seal]').value;
         const body = new URLSearchParams({{do: 'retry', problem: 'database_down:bank-b', seal, reason: 'x', confirmation: {:?}, plan_hash: {:?}}});
         return fetch('/act', {{method: 'POST', body}}).then(answer => answer.text())",
        plan.confirmation, plan.hash
    );
    let answer = browser.run(&complete_form).await;
    assert!(answer.as_str().unwrap().contains("a viewer may not change anything"), "{answer}");

    browser.click_shows("Log out", "Log in").await;
    browser.page_says("/", "Log in").await;
    browser.leave().await;
    guarded.coordinator.stop().await.unwrap();
    scene.repair();
    scene.cluster.coordinator.stop().await.unwrap();
}
