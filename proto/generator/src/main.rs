//! Writes `proto/generated`. After you change a `.proto` file, run `cargo run -p pactum-proto-generator`.
//!
//! The generated code is in the repository, so that users of Pactum need not build a compiler for protobuf.
//!
//! `build.rs` generates the code, and this program only copies it. The examples have the same libraries in their build
//! script. As ordinary dependencies, cargo would compile many of them a second time.

use std::path::Path;
use std::{fs, io};

const FRESH: &str = env!("OUT_DIR");
const COMMITTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../generated");
const FILES: [&str; 4] =
    ["pactum.v1.bin", "pactum.v1.rs", "pactum.v1.ParticipantsService.rs", "pactum.v1.TransactionsService.rs"];

fn main() -> io::Result<()> {
    for name in FILES {
        // `fs::copy` keeps a file's time on some systems, and cargo could then miss the change.
        let content = fs::read(Path::new(FRESH).join(name))?;
        fs::write(Path::new(COMMITTED).join(name), content)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_generated_code_is_current() {
        let read = |folder: &str, name: &str| fs::read(Path::new(folder).join(name)).unwrap();
        let outdated = FILES.into_iter().find(|name| read(FRESH, name) != read(COMMITTED, name));
        assert_eq!(outdated, None, "proto/generated is outdated. Run:  cargo run -p pactum-proto-generator");
    }
}
