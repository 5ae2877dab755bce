//! The operators' console in a real browser.

mod acts;
mod browser;
mod look;
mod outage;
mod scene;

/// The cases share a browser, because its start costs more than most of them. Each has a coordinator of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_works_in_a_browser() {
    let mut browser = browser::Browser::open().await;
    Box::pin(acts::the_console_shows_why_a_branch_waits_and_refuses_to_abort_a_commit(&mut browser)).await;
    Box::pin(acts::an_undecided_transaction_is_resolved_and_the_audit_shows_the_reason(&mut browser)).await;
    Box::pin(acts::an_outdated_plan_is_refused_with_what_changed(&mut browser)).await;
    Box::pin(acts::the_console_works_without_javascript(&mut browser)).await;
    Box::pin(acts::an_open_page_updates_itself_and_can_be_paused(&mut browser)).await;
    Box::pin(acts::a_viewer_cannot_act_and_several_transactions_can_be_retried_at_once(&mut browser)).await;
    Box::pin(look::every_page_has_enough_contrast_and_names_its_controls(&mut browser)).await;
    Box::pin(look::no_page_is_wider_than_a_phone(&mut browser)).await;
    Box::pin(look::keyboard_focus_is_always_visible(&mut browser)).await;
    Box::pin(outage::the_demo_outage_can_be_resolved_with_the_console_alone(&mut browser)).await;
    browser.close().await;
}
