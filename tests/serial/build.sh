# shellcheck shell=bash disable=SC2154
# Builds the test services of tests/serial with another version of the SDKs, such as a release. Source this file after
# tests/checks/common.sh.

# build_sdks FOLDER: builds the Rust test service with the SDK in the current directory. Then puts the executable and
# that directory's Python SDK into FOLDER, which can be passed to `tests/checks/serial --release`. The current
# directory must be a copy of the sources, because this function changes its Cargo.toml.
build_sdks() {
    use_profiles_of_checkout

    # Put the service into a crate of its own, so that cargo need not compile all the other tests.
    mkdir serial
    cp -R "$checkout/tests/serial/rust" serial/src
    {
        printf '[package]\nname = "serial"\nedition.workspace = true\n\n[dependencies]\n'
        printf '%s.workspace = true\n' anyhow axum deadpool-postgres diesel diesel-async futures http \
            pactum-postgres-server reqwest sea-orm serde serde_json sqlx tokio tokio-postgres tower tracing-subscriber
        echo 'pactum = { workspace = true, features = ["diesel", "embedded-lean", "mysql", "sea-orm", "tokio-postgres"] }'
    } >serial/Cargo.toml

    sed -i 's/^members = \[/&"serial",/' Cargo.toml

    # A comparison never declines the waiting rule, and up to 0.5.0 no transaction can.
    sed -i '/^    if var("WAITING_RULE")/,/^    }/d' serial/src/main.rs

    # Adapt the service to the SDK of version 0.2.0. There, `participate` is called `join_once`, and a called service
    # works only behind the middleware `ContextLayer`.
    if ! grep -rq 'fn participate' participant-sdk/src; then
        sed -i 's/^async fn participate_by_hand/#[expect(dead_code)] &/
            s/pactum\.participate(/pactum.join_once(/; s/context.response_headers()/HeaderMap::new()/
            s/post(participate_by_hand)/post(participate).layer(ContextLayer::server())/' serial/src/main.rs
    fi

    # Up to 0.4.0 there are no handles, and the site that uses them is left out.
    if grep -q '^executor = ' participant-sdk/Cargo.toml; then
        sed -i 's/"embedded-lean",/& "executor",/' serial/Cargo.toml
    else
        sed -i 's/Self::Handle(resource) | //; /Handle(/d; /connect_postgres/d' serial/src/databases.rs
    fi

    run cargo build --quiet --profile test --package serial
    rm -rf "$1"
    mkdir -p "$1"
    cp -R "$CARGO_TARGET_DIR/debug/serial" participant-sdk/python/src/pactum "$1"
}
