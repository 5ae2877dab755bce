//! The four programs of docs/start/tutorial.md as one, since each more would take seconds to link. It runs the one by whose
//! name it is called. The files are included, so that they are the same as on the page.

#![allow(clippy::print_stdout, reason = "the programs print their results")]

use pactum::BoxError;

macro_rules! programs {
    ($($name:ident),*) => {
        $(mod $name {
            include!(concat!(stringify!($name), ".rs"));

            pub(crate) fn run() -> Result<(), BoxError> {
                main()
            }
        })*

        const PROGRAMS: &[(&str, fn() -> Result<(), BoxError>)] = &[$((stringify!($name), $name::run)),*];
    };
}

programs!(shop, crash, stock, orders);

fn main() -> Result<(), BoxError> {
    let called = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let program = PROGRAMS.iter().find(|(name, _)| called.ends_with(name));
    let (_, run) = program.ok_or("call this through a link named shop, crash, stock or orders")?;
    run()
}
