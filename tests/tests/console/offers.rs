//! What a page offers must work, and what it says afterwards must be true.

use std::collections::BTreeSet;

use pactum_test_kit::Cut;
use pactum_test_kit::wait::until;
use pactum_timers::coordinator::FAILURES_SPAN;
use serde_json::json;

use crate::console::acts::{confirm, tail};
use crate::console::browser::{Browser, Kind};
use crate::console::scene::Scene;

/// Follows each link from the first page on. No page may be missing, and no offered plan refused.
pub(super) async fn assert_all_links_work(browser: &Browser) {
    let (mut seen, mut next) = (BTreeSet::new(), vec![String::from("/"), String::from("/branches")]);
    while let Some(path) = next.pop() {
        let script = format!(
            "return fetch({path:?}, {{headers: {{accept: 'text/html'}}}}).then(async answer => {{
                 const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
                 const links = [...page.querySelectorAll('a[href^=\"/\"]')].map(one => one.getAttribute('href').split('#')[0]);
                 return [answer.status, page.querySelector('#refused')?.parentElement.innerText ?? null, links] }})"
        );
        let found = browser.run(&script).await;
        assert_eq!((&found[0], &found[1]), (&json!(200), &json!(null)), "{path}");
        let links = found[2].as_array().unwrap().iter().map(|link| link.as_str().unwrap().to_owned());
        next.extend(links.filter(|link| !link.starts_with("/help/") && seen.insert(link.clone())));
    }
    assert!(seen.len() > 15, "{seen:?}");
}

pub(super) async fn a_resolved_transaction_keeps_its_age_and_branches(browser: &mut Browser) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    let (tx, gid) = scene.undecided(&pactum).await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.page_says(&format!("/act?do=resolve&gid={gid}"), "What would be done").await;
    // It has 500 characters, and twice as many bytes.
    confirm(browser, &"ü".repeat(500)).await;
    browser.says("Recorded as entry").await;
    drop(tx);
    for bank in [&scene.a, &scene.b] {
        bank.books.until_prepared(0).await;
    }

    browser.page_says(&format!("/transactions/{gid}"), "aborted").await;
    browser.says("bank-a").await;
    browser.says("bank-b").await;
    browser.page_says("/audit/verify", "The audit is intact").await;
    let head = browser.text_of("#head").await;
    let verify = ["audit", "verify", "--server", &scene.url(), "--expect", &head].map(str::to_owned);
    let verified = tokio::process::Command::new(super::outage::pactum()).args(verify).output().await.unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    scene.end(browser).await;
}

pub(super) async fn a_blocked_commit_is_found_by_name_and_unblocked_by_keyboard(browser: &mut Browser) {
    let scene = Scene::start().await;
    let pactum = scene.cluster.application().await;
    let (tx, gid) = scene.undecided(&pactum).await;
    scene.database.arm(Cut::Outage, "COMMIT PREPARED");
    let _decided =
        futures::join!(async { tx.commit().wait_decision().outcome().await }, scene.database.fired(1));
    browser.enter(scene.url(), Kind::DESK).await;
    browser.go("/transactions").await;
    browser.fill("input[name=id]", "transfer\u{E007}").await;
    until("the list", async || browser.path().await.contains("filter=name")).await;
    browser.says(tail(&gid)).await;

    browser.page_says(&format!("/transactions/{gid}"), "Unblock").await;
    let unblock = "[...document.querySelectorAll('a')].find(one => one.textContent == 'Unblock')";
    browser.run(&format!("window.shown = document.getElementById('main'); {unblock}.focus()")).await;
    until("a redraw", async || browser.run("return !window.shown.isConnected").await == json!(true)).await;
    browser.press("\u{E007}").await;
    browser.says("pactum tx unblock").await;
    assert_eq!(browser.text_of("form[action='/act'] button").await, "Unblock");
    confirm(browser, "the locks cannot wait").await;
    browser.says("Recorded as entry").await;
    browser.page_says("/audit", "unblock").await;
    assert!(!browser.text_of("tbody [data-label=Act]").await.contains("overrule"));
    scene.end(browser).await;
}

pub(super) async fn a_drained_resource_is_resumed_from_its_problem(browser: &mut Browser) {
    FAILURES_SPAN.set(std::time::Duration::from_secs(2));
    let scene = Scene::start().await;
    browser.enter(scene.url(), Kind::DESK).await;
    browser.go("/act?do=drain&resource=bank-a").await;
    confirm(browser, "maintenance").await;
    browser.says("Recorded as entry").await;
    browser.page_says("/", "bank-a: drained").await;
    browser.click("Resume").await;
    confirm(browser, "it is over").await;
    browser.says("Recorded as entry").await;
    browser.page_says("/", "There is no problem").await;
    scene.end(browser).await;
}
