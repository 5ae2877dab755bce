//! Finds the migrations.
//!
//! `migrations` in this crate is a symbolic link, and a directory in its package. Git on Windows checks a link out as a
//! file by default, so the directory to which it leads is used then.

use std::path::Path;

fn main() {
    let place = if Path::new("migrations").is_dir() { "migrations" } else { "../../migrations" };
    println!("cargo::rustc-env=MIGRATIONS={place}");
    println!("cargo::rerun-if-changed=build.rs");
}
