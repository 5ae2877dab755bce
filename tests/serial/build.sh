# shellcheck shell=bash
# Builds the services of tests/serial with other SDKs than those of this tree. It is read after tests/checks/common.sh.

checkout=$PWD

# build_sdks FOLDER: puts the Rust service and the Python SDK of the current directory into the folder, for `--sdks`.
# The current directory must be a copy of the sources, because its manifests are changed.
build_sdks() {
    [ "$PWD" != "$checkout" ] || stop "build_sdks needs a copy of the sources"

    # A crate of its own spares the build of all other tests.
    mkdir serial
    cp -R "$checkout/tests/serial/rust" serial/src
    {
        printf '[package]\nname = "serial"\nedition.workspace = true\n\n[dependencies]\n'
        printf '%s.workspace = true\n' anyhow axum deadpool-postgres diesel diesel-async futures http \
            pactum-postgres-server reqwest sea-orm serde serde_json sqlx tokio tokio-postgres tower tracing-subscriber
        echo 'pactum = { workspace = true, features = ["diesel", "embedded-lean", "mysql", "sea-orm", "tokio-postgres"] }'
    } >serial/Cargo.toml

    # With the same profiles, all copies share their compiled dependencies.
    sed -i 's/^members = \[/&"serial",/; /^\[profile/,$d' Cargo.toml
    sed -n '/^\[profile/,$p' "$checkout/Cargo.toml" >>Cargo.toml

    # In 0.2.0, `participate` has another name, and a called service needs the layer.
    if ! grep -rq 'fn participate' participant-sdk/src; then
        sed -i 's/^async fn participate_by_hand/#[expect(dead_code)] &/
            s/pactum\.participate(/pactum.join_once(/; s/context.response_headers()/HeaderMap::new()/
            s/post(participate_by_hand)/post(participate).layer(ContextLayer::server())/' serial/src/main.rs
    fi

    run cargo build --quiet --package serial
    rm -rf "$1"
    mkdir -p "$1"
    cp -R "$CARGO_TARGET_DIR/debug/serial" participant-sdk/python/src/pactum "$1"
}
