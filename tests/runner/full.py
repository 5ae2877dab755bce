"""Runs the long checks: some hours on two cores. Each layer's run is written to tests/record.json."""

import argparse
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import counters
import record
import workspace

CORE = ("proto/core",)
WITH_PAGES = (".", f":!{record.RECORD}")
ALL = (*WITH_PAGES, ":!*.md", ":!docs")
#: Without the tests that belong to one crate. Only that crate's own test programs contain them.
SYSTEM = (
    *ALL,
    *(f":!{top}/*{tests}" for top in ("coordinator", "participant-sdk") for tests in ("/tests.rs", "tests/*")),
)
#: Without the system tests too: what the command and the gauntlet are made of.
PROGRAMS = (*SYSTEM, ":!tests/tests")
#: What is left of the code without the folder `tests`.
SHIPPED = (*SYSTEM, ":!tests/[!c]*", ":!tests/co*")

TEST = f"cargo test {' '.join(workspace.EVERYTHING)} --test"
LARGE = "PACTUM_SCALE=full"
ALOUD = "-- --nocapture --test-threads 1"
GAUNTLET = f"{LARGE} cargo run --locked --release -p pactum-tests --bin gauntlet --"


@dataclass(frozen=True)
class Layer:
    """A long check."""

    about: str
    #: For the shell.
    command: str
    #: A recorded run is stale once one of these paths changes, other than the scripts of other layers.
    sources: Sequence[str] = ALL


LAYERS = {
    "exhaustive": Layer("the model checker on the protocol", f"{LARGE} {TEST} exhaustive {ALOUD}", CORE),
    "majority": Layer("the model checker on a log on several servers", f"{LARGE} {TEST} majority {ALOUD}", CORE),
    "journal": Layer(
        "the model checker on the journal",
        f"{LARGE} {TEST} journal {ALOUD}",
        ("proto/core/checks/tests/journal", "participant-sdk/src/resource/journal/rules.rs"),
    ),
    "simulation": Layer("the simulator on the protocol", f"{LARGE} {TEST} simulation {ALOUD}", CORE),
    "full_stack": Layer(
        "SDK and coordinator in simulated time",
        f"{LARGE} cargo test --locked --release -p pactum-simulation --test full_stack {ALOUD}",
        PROGRAMS,
    ),
    "sql_mutants": Layer("faulty variants of SQL statements", f"{LARGE} {TEST} system sql_mutants::", SYSTEM),
    "ways": Layer(
        "all situations and random programs on every way of taking part",
        f"{LARGE} {TEST} system ways:: -- --include-ignored --skip ::cuts --test-threads 4",
        SYSTEM,
    ),
    "cuts": Layer(
        "every cut on every way", f"{LARGE} {TEST} system ::cuts -- --include-ignored --test-threads 5", SYSTEM
    ),
    "ways_mutant": Layer("the cuts find a fault that is put in", "tests/checks/ways_mutant", SYSTEM),
    "gauntlet": Layer("real processes and servers are killed", f"{GAUNTLET} -o json", PROGRAMS),
    "last_branch_gauntlet": Layer(
        "the same with the log in a bank's database", f"{GAUNTLET} last-branch -o json", PROGRAMS
    ),
    "gateway_gauntlet": Layer("the same through gateways", f"{GAUNTLET} gateway -o json", PROGRAMS),
    "majority_gauntlet": Layer("the same with a log on three servers", f"{GAUNTLET} majority -o json", PROGRAMS),
    "patroni": Layer("transfers while the log and a bank fail over under Patroni", "tests/checks/patroni", PROGRAMS),
    "proxies": Layer("HAProxy and nginx in front of a coordinator", "tests/checks/proxies", PROGRAMS),
    "effects_gauntlet": Layer(
        "the same with payments and messages", f"{LARGE} {TEST} system effects_gauntlet::", SYSTEM
    ),
    "brokers": Layer("the relay with NATS and Kafka", "tests/checks/brokers"),
    "relay_speed": Layer("the relay beside the brokers' bare clients", "tests/checks/relay_speed"),
    "gateway": Layer(
        "the gateway's scanner, pipelines, kills, memory and connections",
        f"{LARGE} {TEST} gateway && {LARGE} {TEST} cli gateway:: {ALOUD} --include-ignored",
    ),
    "gateway_clients": Layer(
        "the gateway's examples in Java, Go and JavaScript", "tests/checks/gateway_clients", PROGRAMS
    ),
    "gateway_pgx": Layer("a driver's own tests through the gateway", "tests/checks/gateway_pgx", PROGRAMS),
    "gateway_speed": Layer(
        "the gateway beside PgBouncer and hand-written code", "tests/checks/gateway_speed", PROGRAMS
    ),
    "benches": Layer("short runs of the longer benches", f"{TEST} cli bench_ -- --ignored --test-threads 1"),
    "mysql": Layer("the tests of MariaDB on Oracle's MySQL", "tests/checks/mysql"),
    "server_versions": Layer("the oldest and newest PostgreSQL, MySQL and MariaDB", "tests/checks/server_versions"),
    "checkout": Layer("a clone with the line ends and links of Windows", "tests/checks/checkout"),
    "package": Layer("the crates, the Debian package, and the installed command", "tests/checks/package"),
    "book": Layer("the manual as a book, with all its links", "tests/checks/book", WITH_PAGES),
    "tutorial": Layer("the tutorial, with a project of its own", "tests/checks/tutorial", WITH_PAGES),
    "features": Layer("each crate alone, with each feature", "tests/checks/features", SHIPPED),
    "lean": Layer("the feature embedded-lean, beside rusqlite", "tests/checks/lean", SHIPPED),
    "rustdoc": Layer(
        "the crates' documentation", f"RUSTDOCFLAGS='-D warnings' cargo doc {' '.join(workspace.EVERYTHING)} --no-deps"
    ),
    "oldest_rust": Layer("the oldest supported compiler", "tests/checks/oldest_rust", PROGRAMS),
    "dependencies": Layer("licences, and unused dependencies", "tests/checks/dependencies"),
    "fuzz": Layer("Pactum's own parsers", "tests/checks/fuzz"),
    "versions": Layer("released programs together with this version", "tests/checks/versions", SYSTEM),
    "interface": Layer("breaking changes of the libraries", "tests/checks/interface", SHIPPED),
}


def sources_of(name: str, layer: Layer) -> list[str]:
    """The paths on which a layer's result depends."""
    others = [other for other in LAYERS if other != name and LAYERS[other].command == f"tests/checks/{other}"]
    return [*layer.sources, *(f":!tests/checks/{other}*" for other in others)]


def show_record() -> None:
    """Prints the last run of each layer."""
    print(f"\nEarlier runs of tests/full, from {record.RECORD}. They count for nothing here.")
    for name, layer in LAYERS.items():
        print(f"{name:<20} {record.describe(name, sources_of(name, layer))}")


def run(name: str, layer: Layer) -> bool:
    """Runs and records a layer. Returns whether it has passed."""
    print(f"\n$ {layer.command}")
    sources, began = record.digest(sources_of(name, layer)), time.monotonic()
    with workspace.scratch(in_memory=False) as environment:
        status = subprocess.call(layer.command, shell=True, env=environment)
        sums = counters.executed(Path(environment["PACTUM_EVIDENCE"]).read_text(), name)
    problems = counters.judge(name, sums, full=True)
    passed, seconds = not status and not problems, time.monotonic() - began
    print(*problems, f"{name}: {'ok' if passed else 'FAILED'} after {seconds:.0f} s", sep="\n")
    if sources and sources == record.digest(sources_of(name, layer)):
        record.write(name, sources, passed=passed, seconds=seconds, counters=sums)
    else:
        print("The run is not recorded: its sources are not those of a commit.")
    return passed


def main() -> int:
    """Returns the exit status."""
    layers = "layers:\n" + "\n".join(f"  {name:<20}{layer.about}" for name, layer in LAYERS.items())
    parser = argparse.ArgumentParser(
        "tests/full", description=__doc__, epilog=layers, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("layers", nargs="*", metavar="LAYER", help="default: all")
    parser.add_argument("--status", action="store_true", help="only show the recorded runs, and which are stale")
    arguments = parser.parse_args()
    names = arguments.layers or list(LAYERS)
    if unknown := [name for name in names if name not in LAYERS]:
        parser.error(f"there is no layer {unknown[0]}\n\n{layers}")
    if arguments.status:
        show_record()
        return 0
    if subprocess.call("tests/install"):
        return 1
    failed = [name for name in names if not run(name, LAYERS[name])]
    print("", *(f"FAILED: {name}" for name in failed), sep="\n")
    print(f"{len(names) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    workspace.exit_with(main)
