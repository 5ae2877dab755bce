# shellcheck shell=bash
# What the scripts in this directory share. Each of them is one layer of tests/full, and can also run alone.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
checkout=$PWD

# The test kit, for the Pythons that tests/python/environment has not made.
export PYTHONPATH=$PWD/tests/python${PYTHONPATH:+:$PYTHONPATH}

# The commit of the last release, 0.6.0.
# shellcheck disable=SC2034
release=002ed6c8bad2fb0fb36fc7f400adb2b122a8a418
target=$(cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')

# Options for a call of cargo that links nothing.
# shellcheck disable=SC2034
read -ra without_c_libraries < <(cd tests/runner && python3 -B -c 'import workspace; print(*workspace.without_c_libraries())')

stop() {
    printf '%s\n' "$*" >&2
    exit 1
}

run() {
    printf '\n$ %s\n' "$*"
    "$@"
}

# count COUNTER VALUE: reports a counter of this layer.
count() { echo "${0##*/} $1 $2" | tee -a "${PACTUM_EVIDENCE:-/dev/null}"; }

# tool NAME [VERSION]: installs cargo-NAME if it is missing. Optimising it would take longer than its work does.
tool() {
    cargo "$1" --version >/dev/null 2>&1 || run cargo install --locked --debug \
        --config 'profile.dev.debug=false' --config 'profile.dev.package."*".opt-level=0' "cargo-$1${2:+@$2}"
}

# Prints `CRATE` for each published crate, and `CRATE FEATURE` for each of its features.
published() {
    cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys
for crate in json.load(sys.stdin)["packages"]:
    if crate["publish"] != []:
        print(crate["name"])
        for feature in crate["features"]:
            print(crate["name"], feature)'
}

# The features of tests/run. Another choice of packages or features compiles much again.
features=all-tests

# Builds the programs of the workspace as the tests do.
build_programs() { run cargo test --locked --workspace --features "$features" --no-run --quiet; }

# Exports PACTUM, the path of the command under test. Builds the command unless the caller has set PACTUM.
use_pactum() {
    [ -n "${PACTUM:-}" ] || build_programs
    export PACTUM=${PACTUM:-$target/debug/pactum}
}

# Like use_pactum, with a release build.
use_release_build() {
    [ -n "${PACTUM:-}" ] || run cargo build --locked --release --package pactum-cli
    export PACTUM=${PACTUM:-$target/release/pactum}
}

# run_tests PROGRAM ARGUMENT...: runs and counts tests of one test program. Fails if none matches.
run_tests() {
    local log=$target/${0##*/}.tests.log passed
    mkdir -p "$target"
    run cargo test --locked --workspace --features "$features" --test "$1" -- "${@:2}" | tee "$log"
    passed=$(sed -n 's/^test result: ok\. \([0-9]*\) passed.*/\1/p' "$log")
    [ "${passed:-0}" -gt 0 ] || stop "no test of $1 matches ${*:2}"
    count tests "$passed"
}

# in_release COMMIT COMMAND...: runs a command in the sources of a released commit.
#
# Cargo tells the crates of two trees apart only by the times of their files. So releases are built apart from this
# tree, and their files get the present time.
in_release() (
    git cat-file -e "$1^{commit}" 2>/dev/null || stop "commit $1 is missing in this clone. Run:  git fetch --unshallow"
    rm -rf "$target/released/tree"
    mkdir -p "$target/released/tree" "$target/released/$1"
    git archive "$1" | tar -xm -C "$target/released/tree"
    cd "$target/released/tree"
    CARGO_TARGET_DIR=$target/released/build CARGO_INCREMENTAL=0 "${@:2}"
)

# Gives the sources in the current directory the Cargo profiles of the checkout. With equal profiles, the builds of
# several releases share their compiled dependencies.
use_profiles_of_checkout() {
    [ "$PWD" != "$checkout" ] || stop "This step changes Cargo.toml, so it needs a copy of the sources."
    sed -i '/^\[profile/,$d' Cargo.toml
    sed -n '/^\[profile/,$p' "$checkout/Cargo.toml" >>Cargo.toml
}

# Builds the programs that the layers need of the last release, and keeps them in $target/released/$release.
# pactum-tests-role plays a coordinator or a bank.
build_release() {
    local folder=$target/released/$release
    [ -x "$folder/pactum" ] || in_release "$release" keep_programs "$folder" pactum-tests-role gauntlet pactum
}

# keep_programs FOLDER PROGRAM...: builds these programs from the current directory, and moves them into the folder.
keep_programs() {
    use_profiles_of_checkout
    local programs=("${@:2}")
    run cargo build --locked --profile test --package pactum-tests --package pactum-cli "${programs[@]/#/--bin=}"
    mv "${programs[@]/#/$CARGO_TARGET_DIR/debug/}" "$1"
}

# find_kafka: sets PACTUM_KAFKA_JARS to a directory with Kafka's broker, which it gets with Maven if necessary.
find_kafka() {
    export PACTUM_KAFKA_JARS=${PACTUM_KAFKA_JARS:-$target/kafka/jars}
    [ ! -d "$PACTUM_KAFKA_JARS" ] || return 0
    command -v mvn >/dev/null || stop "Maven is missing. Install Maven 3.10 and Java 25."
    run mvn -q -B -f tests/checks/kafka.pom.xml dependency:copy-dependencies "-DoutputDirectory=$PACTUM_KAFKA_JARS.new"
    mv "$PACTUM_KAFKA_JARS.new" "$PACTUM_KAFKA_JARS"
}

# Installs HAProxy and nginx if they are missing.
use_proxies() {
    tests/install proxies
    # tests/install may have unpacked the proxies and their libraries there.
    export PATH=$PATH:/usr/sbin:$target/proxies/usr/sbin
    for place in "$target"/proxies/{,usr/}lib/*-linux-*; do export LD_LIBRARY_PATH=${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$place; done
}
