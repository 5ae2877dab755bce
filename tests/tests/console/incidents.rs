//! Browser tests of the start page of the web console. That page groups stuck transactions by their cause into
//! *incidents*. It shows each incident once, with the affected transactions and with buttons that act on all of them.

use pactum::outbox;
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_test_kit::scale;
use pactum_test_kit::wait::until;
use pactum_tests::cluster::Cluster;
use pactum_timers::coordinator::SAMPLE_PERIOD;
use serde_json::json;

use crate::console::acts::{confirm, tail};
use crate::console::browser::{Browser, Kind};
use crate::console::jam::{self, Jam};
use crate::console::look::assert_fits;
use crate::console::scene::Scene;

/// Waits until the page shows exactly one incident and that incident contains `text`. Returns the incident's whole
/// text. The wait is needed because on a busy machine, a participant's late answer can briefly show as a second
/// incident.
async fn only_incident(browser: &Browser, text: &str) -> String {
    until(&format!("one incident, with {text:?}"), async || {
        let all =
            browser.run("return [...document.querySelectorAll('.incident')].map(one => one.innerText)").await;
        match all[0].as_str() {
            Some(only) if only.contains(text) && all[1].is_null() => Ok(only.to_owned()),
            _ => Err(all),
        }
    })
    .await
}

/// Checks that the current page fits the window of a phone and of a desktop, and saves a screenshot of each.
async fn look_at(browser: &mut Browser, base: &str, name: &str) {
    for (kind, window) in [(Kind::PHONE, "phone"), (Kind::DESK, "desk")] {
        browser.visit(base, kind).await;
        assert_fits(browser, name, kind).await;
        browser.screenshot(&format!("{name}-{window}")).await;
    }
}

pub(super) async fn a_dead_database_is_an_incident_with_its_host_until_it_is_back(browser: &mut Browser) {
    let scene = Scene::start().await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says("/", "There is no problem").await;

    // The page must show the new incident without being reloaded.
    let gid = scene.in_doubt().await;
    browser.says("bank-b: database down").await;
    let incident = only_incident(browser, tail(&gid)).await;
    let host = scene.database.address().to_string();
    for part in ["critical", &host, "Since", "Next step", "transfer", "Retry all"] {
        assert!(incident.contains(part), "{part:?} is missing in {incident}");
    }
    assert!(browser.client.title().await.unwrap().contains("problem"), "the tab's title changes too");
    look_at(browser, &scene.url(), "one").await;

    browser.go("/cluster").await;
    let dead = browser.text_of("[data-resource=bank-b]").await;
    assert!(dead.contains("database down") && dead.contains(&host), "{dead}");
    assert_eq!(browser.count("[data-resource=bank-b] .good").await, 0, "a dead database is not green");
    browser.find("[data-resource=bank-a] .good").await;
    let nodes = browser.text_of("[aria-label=Nodes]").await;
    let process = format!("/{}", std::process::id());
    for part in [&process, "this one", env!("CARGO_PKG_VERSION")] {
        assert!(nodes.contains(part), "{part:?} is missing in {nodes}");
    }

    browser.click("database down").await;
    browser.find(".incident:target").await;
    scene.repair();
    browser.says("There is no problem").await;
    assert_eq!(browser.problems().await, Vec::<String>::new());
    scene.end(browser).await;
}

pub(super) async fn eight_transactions_are_one_incident_with_one_audited_action(browser: &mut Browser) {
    let cluster = Cluster::start().await;
    let url = cluster.coordinator.admin_url();
    let jam = Jam::start(&cluster, 8).await;
    browser.enter(&url, Kind::DESK).await;
    browser.go("/").await;
    let text = only_incident(browser, "Its 8 transactions").await;
    assert_eq!(text.matches(jam::ERROR).count(), 1, "the cause is told once, and as text: {text}");
    assert!(jam.gids.iter().all(|gid| text.contains(tail(gid))), "{text}");
    browser.screenshot("eight").await;

    browser.click_shows("Retry all", "What would be done").await;
    assert!(browser.text().await.contains("pactum problem retry branches_failing:stock"));
    browser.screenshot("plan-all").await;

    // Like the form of any other operator's action, this form must be refused if one of these fields is empty.
    for (field, status) in [("seal", 403), ("plan_hash", 409), ("confirmation", 400), ("reason", 400)] {
        let script = format!(
            "const body = new URLSearchParams(new FormData(document.querySelector('form[data-once]')));
             body.set('reason', 'a test');
             body.set('confirmation', document.querySelector('label[for=confirmation] code').textContent);
             body.set('{field}', '');
             return fetch('/act', {{method: 'POST', body}}).then(answer => answer.status)"
        );
        assert_eq!(browser.run(&script).await, json!(status), "without {field}");
    }

    confirm(browser, "the disk has room again").await;
    browser.says("Recorded as entry").await;
    let mut admin = AdminServiceClient::connect(url).await.unwrap();
    let audit = admin.list_audit(v1::ListAuditRequest::default()).await.unwrap().into_inner().entries;
    let audit: Vec<_> = audit.iter().map(|entry| (entry.kind.as_str(), entry.reason.as_str())).collect();
    assert_eq!(audit, [("done", "the disk has room again"), ("begun", "the disk has room again")]);

    jam.repair();
    browser.click_shows("Show the current state", "There is no problem").await;
    assert_eq!(browser.problems().await, Vec::<String>::new());
    browser.leave().await;
    cluster.coordinator.stop().await.unwrap();
}

pub(super) async fn many_transactions_are_folded_and_can_be_searched(browser: &mut Browser) {
    let cluster = Cluster::start().await;
    let url = cluster.coordinator.admin_url();
    let sales = scale(60, 500);
    let jam = Jam::start(&cluster, sales).await;
    let oldest = &jam.gids[0];
    browser.enter(&url, Kind::DESK).await;
    browser.go("/").await;
    only_incident(browser, &format!("Its {sales} transactions")).await;
    assert_eq!(browser.count(".incident details[open]").await, 0, "they are folded");
    look_at(browser, &url, "many").await;

    browser.click_on(".incident summary").await;
    assert_eq!(browser.run("return document.querySelectorAll('details[open] li').length").await, sales);
    assert!(browser.text_of(".affected li").await.contains(tail(oldest)), "the oldest comes first");

    // When the page updates itself, the list must stay unfolded and keep its scroll position. Adding a database causes
    // such an update.
    browser.run("document.querySelector('.affected').scrollTop = 50").await;
    browser.run("document.querySelector('main').className = 'old'").await;
    let _new_database = cluster.bank("invoices").await;
    browser.find("main:not(.old)").await;
    let scrolled = browser.run("return document.querySelector('details[open] .affected').scrollTop").await;
    assert_eq!(scrolled, 50);
    look_at(browser, &url, "many-unfolded").await;

    browser.click_shows("Unblock all", "Risk").await;
    look_at(browser, &url, "many-plan").await;

    browser.go("/transactions?show=stuck").await;
    assert_eq!(browser.text_of(".tabs [aria-current]").await, "Stuck");
    browser.go("/transactions?show=in-doubt&filter=resource%3Dstock").await;
    assert_eq!(browser.run("return document.querySelectorAll('[data-row]').length").await, 50);
    look_at(browser, &url, "many-list").await;
    browser.click("Older").await;
    browser.find(&format!("[data-row][title='{}']", jam.gids[sales - 51])).await;

    browser.fill("#id", "ffffffffffff").await;
    browser.click("Find").await;
    browser.find(".callout.bad").await;
    browser.fill("#id", &oldest[oldest.len() - 12..]).await;
    browser.click_shows("Find", oldest).await;
    assert_eq!(browser.path().await, format!("/transactions/{oldest}"));

    jam.repair();
    assert_eq!(browser.problems().await, Vec::<String>::new());
    browser.leave().await;
    cluster.coordinator.stop().await.unwrap();
}

pub(super) async fn the_first_page_shows_aborts_the_outbox_and_a_time_axis(browser: &mut Browser) {
    SAMPLE_PERIOD.set(std::time::Duration::from_millis(200));
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    for _ in 0..3 {
        let (tx, _gid) = scene.undecided(&pactum).await;
        let _aborted = tx.abort().await.unwrap();
    }
    let pool = scene.a.books.pool();
    outbox::install(pool).await.unwrap();
    let old_message = "INSERT INTO pactum_participant.outbox (destination, id, topic, body, created_at) \
                       VALUES ('mail', gen_random_uuid(), 'sold', '', now() - interval '10 s')";
    sqlx::query(old_message).execute(pool).await.unwrap();

    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says("/", "destination mail").await;
    assert_eq!(browser.text_of("[aria-label=Outbox] [data-label=Messages]").await, "1");
    assert_eq!(browser.text_of("[aria-label=Aborts] [data-label=Reason]").await, "requested");
    assert_eq!(browser.text_of("[aria-label=Aborts] [data-label=Count]").await, "3");

    browser.go("/").await;
    assert_eq!(browser.count(".chart").await, 4);
    assert_eq!(browser.count(".chart .axis text").await, 16, "each chart names four quarters of an hour");
    look_at(browser, &scene.url(), "lately").await;
    scene.end(browser).await;
}
