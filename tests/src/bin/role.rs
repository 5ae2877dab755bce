//! The program of the child processes: see `pactum_tests::role` and `pactum_tests::ways::driver`.

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, setup] if role == "way" => pactum_tests::ways::driver::run(setup),
        _ => pactum_tests::role::run(arguments.into_iter()),
    }
}
