//! The operators' console in a real browser.

mod acts;
mod browser;
mod incidents;
mod jam;
mod look;
mod offers;
mod outage;
mod scene;
mod sessions;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_offers_what_works() {
    let mut browser = browser::Browser::open().await;
    Box::pin(offers::a_resolved_transaction_keeps_its_age_and_branches(&mut browser)).await;
    Box::pin(offers::a_blocked_commit_is_found_by_name_and_unblocked_by_keyboard(&mut browser)).await;
    Box::pin(offers::a_drained_resource_is_resumed_from_its_problem(&mut browser)).await;
    browser.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_says_when_it_is_outdated_and_lets_the_operator_in_again() {
    let mut browser = browser::Browser::open().await;
    Box::pin(sessions::an_ended_session_is_told_and_a_second_login_works(&mut browser)).await;
    Box::pin(sessions::a_frozen_coordinator_is_not_called_live(&mut browser)).await;
    Box::pin(sessions::each_coordinator_of_a_host_has_its_own_session(&mut browser)).await;
    #[cfg(target_os = "linux")]
    Box::pin(sessions::behind_a_proxy_the_operator_goes_on_at_the_second_coordinator(&mut browser)).await;
    browser.close().await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_takes_a_client_certificate() {
    Box::pin(sessions::a_client_certificate_logs_in_and_acts()).await;
}
