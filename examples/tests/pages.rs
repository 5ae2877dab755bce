//! Runs the programs of the pages about messages and payments.

#![cfg(all(feature = "messages", feature = "payments"))]

/// Returns what the program prints. Each piece of Rust on the page must be a part of its source.
fn run(program: &str, source: &str, page: &str) -> String {
    crate::assert_quotes(page, source);
    crate::output_of(program)
}

#[test]
fn a_message_arrives_and_has_its_effect_once() {
    let (source, page) =
        (include_str!("../src/messages/main.rs"), include_str!("../../docs/guides/messages.md"));
    let printed = run(env!("CARGO_BIN_EXE_messages"), source, page);
    assert_eq!(printed, "message: orders.placed\ninvoices: 1\norders: 1\nlamps in stock: 9\n");
}

#[test]
fn only_the_order_that_commits_is_paid_and_no_hold_is_left() {
    let (source, page) =
        (include_str!("../src/payments/main.rs"), include_str!("../../docs/guides/payments.md"));
    assert_eq!(
        run(env!("CARGO_BIN_EXE_payments"), source, page),
        "4900 cents: ordered\n4900 cents: ordered\n14700 cents: failed\n9800 cents: failed\n\
         cents held: 0\ncents captured: 4900\norders: 1\nlamps in stock: 9\n"
    );
}
