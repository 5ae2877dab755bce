//! The tests of the examples, as one program: each more would take seconds to compile and link.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod custom_resource;
mod full_resource;
mod guide;
mod locks;
mod pages;
mod queries;
mod shop;
mod transfer;

/// Each piece of Rust on the page must be a part of the source.
fn assert_quotes(page: &str, source: &str) {
    // Without layout, which differs.
    let plain = |text: &str| text.split_whitespace().collect::<String>();
    let pieces: Vec<_> =
        page.split("```rust\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    assert_ne!(pieces, [""; 0]);
    for piece in pieces {
        assert!(plain(source).contains(&plain(piece)), "the page has another program:\n{piece}");
    }
}

/// Runs a program that must succeed, and returns what it prints.
fn output_of(program: &str) -> String {
    let output = std::process::Command::new(program).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
