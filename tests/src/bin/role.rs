//! The program of the child processes: see `role`, `ways::driver`, `effects::roles` and `traffic` in `pactum_tests`.

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, setup] if role == "way" => pactum_tests::ways::driver::run(setup),
        [role, setup] if role == "shop" || role == "relay" => pactum_tests::effects::roles::run(role, setup),
        [role] if role == "traffic" => pactum_tests::traffic::run(),
        _ => pactum_tests::role::run(arguments.into_iter()),
    }
}
