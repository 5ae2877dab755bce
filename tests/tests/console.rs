//! The operators' console in a real browser.

mod acts;
mod browser;
mod incidents;
mod jam;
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
    Box::pin(acts::a_viewer_sees_plans_and_cannot_act(&mut browser)).await;
    Box::pin(incidents::a_dead_database_is_an_incident_with_its_host_until_it_is_back(&mut browser)).await;
    Box::pin(incidents::eight_transactions_are_one_incident_with_one_audited_action(&mut browser)).await;
    Box::pin(incidents::many_transactions_are_folded_and_can_be_searched(&mut browser)).await;
    Box::pin(incidents::the_first_page_shows_aborts_the_outbox_and_a_time_axis(&mut browser)).await;
    Box::pin(look::every_page_has_enough_contrast_and_names_its_controls(&mut browser)).await;
    Box::pin(look::no_page_is_wider_than_a_phone(&mut browser)).await;
    Box::pin(look::keyboard_focus_is_always_visible(&mut browser)).await;
    Box::pin(outage::the_demo_outage_can_be_resolved_with_the_console_alone(&mut browser)).await;
    browser.close().await;
}
