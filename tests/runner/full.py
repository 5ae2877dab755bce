"""Runs the long checks with new seeds: ten hours or more on two cores. The report is in target/tests-full."""

import argparse
import datetime
import json
import random
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

import counters
import workspace
from plan import CLIENT_PACKAGES, ONLY_IN_FULL, SCENARIOS, matches

#: A layer begins a line with this to report a figure. Only a regression makes it fail.
GOAL_MISSED = "goal missed: "

TEST = f"cargo test {' '.join(workspace.TESTED)} --test"
LARGE = "PACTUM_SCALE=full"
SEEDED = f"{LARGE} PACTUM_SEED=$SEED"
FROM_SEED = f"{LARGE} PACTUM_SEED_BASE=$SEED"
#: tests/run then keeps the servers' files in memory. Some disks need a minute to delete those of one job.
RUN = "env -u TMPDIR tests/run"
ALOUD = "-- --nocapture --test-threads 1"
RELEASE = "cargo build --locked --release && PACTUM=$(realpath ${CARGO_TARGET_DIR:-target}/release/pactum)"
GAUNTLET = f"{LARGE} cargo run --locked --release -p pactum-tests --bin gauntlet --"


@dataclass(frozen=True)
class Layer:
    """A long check."""

    about: str
    #: For the shell. `$SEED` is the seed of this run.
    command: str
    #: Whether it must reach the full minimums of tests/gate.txt, or only those of tests/run.
    is_large: bool = True


LAYERS = {
    "exhaustive": Layer("the model checker on the protocol", f"{LARGE} {TEST} exhaustive {ALOUD}"),
    "majority": Layer("the model checker on a log on several servers", f"{LARGE} {TEST} majority {ALOUD}"),
    "journal": Layer(
        "the model checker on the journal",
        f"{LARGE} {TEST} journal {ALOUD}",
    ),
    "simulation": Layer("the simulator on the protocol", f"{FROM_SEED} {TEST} simulation {ALOUD}"),
    "full_stack": Layer(
        "SDK and coordinator in simulated time",
        f"{FROM_SEED} cargo test --locked --release -p pactum-simulation --test full_stack {ALOUD}",
    ),
    "sql_mutants": Layer("faulty variants of SQL statements", f"{LARGE} {TEST} system sql_mutants::"),
    "ways": Layer(
        "all situations and random programs on every way of taking part",
        f"{FROM_SEED} {TEST} system ways:: -- --include-ignored --skip ::cuts --test-threads 4",
    ),
    "cuts": Layer("every cut on every way", f"{SEEDED} {TEST} system ::cuts -- --include-ignored --test-threads 5"),
    "repetitions": Layer("the variants, rounds and seeds that tests/run leaves out", "tests/checks/repetitions"),
    "scenarios": Layer("most runbooks, the browser and the other jobs that CI leaves out", f"{RUN} scenarios"),
    "ways_mutant": Layer("the suite finds faults that are put in", "tests/checks/ways_mutant"),
    "combined_mutant": Layer("its random programs find faults between features", "tests/checks/combined_mutant"),
    "serial": Layer("concurrent programs with locks in any database", "tests/checks/serial --seed $SEED --rounds 200"),
    "serial_mutant": Layer("those programs leave wrong rows without the waiting rule", "tests/checks/serial_mutant"),
    "serial_released": Layer("what released SDKs got right stays right", "tests/checks/serial_released --seed $SEED"),
    "gauntlet": Layer("real processes and servers are killed", f"{GAUNTLET} --seed $SEED -o json"),
    "last_branch_gauntlet": Layer(
        "the same with the log in a bank's database", f"{GAUNTLET} last-branch --seed $SEED -o json"
    ),
    "gateway_gauntlet": Layer("the same through gateways", f"{GAUNTLET} gateway --seed $SEED -o json"),
    "majority_gauntlet": Layer("the same with a log on three servers", f"{GAUNTLET} majority --seed $SEED -o json"),
    "patroni": Layer("transfers while the log and a bank fail over under Patroni", "tests/checks/patroni"),
    "proxies": Layer("HAProxy and nginx in front of a coordinator", "tests/checks/proxies"),
    "effects_gauntlet": Layer("the same with payments and messages", f"{SEEDED} {TEST} system effects_gauntlet::"),
    "keys_gauntlet": Layer("the same with repeated requests and failovers", f"{SEEDED} {TEST} system keys_gauntlet::"),
    "health": Layer("`pactum check` tells if sales fail, under drawn faults", "tests/checks/health"),
    "traffic": Layer("failed and slow requests in deploys and outages", "tests/checks/traffic"),
    "incidents": Layer("Prometheus sees staged incidents, and no alert in a healthy site", "tests/checks/incidents"),
    "brokers": Layer("the relay with replicated NATS 2.10, and with Kafka", "tests/checks/brokers"),
    "backups": Layer("twenty dumps under load", f"{LARGE} {TEST} cli runbooks::backup"),
    "provider": Layer("a server as a provider gives it, by the manual alone", "tests/checks/provider"),
    "snapshot_speed": Layer(
        "writers beside one snapshot a second", f"{TEST} system snapshots::speed -- --ignored --nocapture"
    ),
    "relay_simulation": Layer(
        "the relay's scheduler with seeded receivers",
        f"{FROM_SEED} cargo test --locked --release -p pactum-relay --all-features --lib",
    ),
    "relay_receivers": Layer("the relay with a small webhook, and with dead topics", "tests/checks/relay_receivers"),
    "relay_speed": Layer("the relay beside the brokers' bare clients", "tests/checks/relay_speed"),
    "gateway": Layer(
        "the gateway's scanner, pipelines, kills, memory and connections",
        f"{FROM_SEED} {TEST} gateway && {LARGE} {TEST} cli gateway:: {ALOUD} --include-ignored",
    ),
    "gateway_clients": Layer("all clients of the gateway, and their READMEs", "tests/checks/gateway_clients"),
    "released_clients": Layer("programs that were written for the packages of 0.4.0", "tests/checks/released_clients"),
    "copied_helpers": Layer("the helpers that users have copied from earlier versions", "tests/checks/copied_helpers"),
    "client_speed": Layer(
        "each package beside the same calls by hand",
        f"{RELEASE} WARM_UP=10 ROUNDS=21 tests/frameworks/run --speed",
    ),
    "gateway_django": Layer("a Django shop through restarts and kills of two gateways", "tests/checks/gateway_django"),
    "django_packages": Layer("Wagtail, allauth, tenants, queues and Django's tests", "tests/checks/django_packages"),
    "waiting_speed": Layer("what the waiting rule costs in Rust, beside 0.3.0", "tests/checks/waiting_speed"),
    "django_speed": Layer("Django's views beside those of the last release", "tests/checks/django_speed"),
    "tenants": Layer("a gateway with 5, 50 and 500 databases of one server", "tests/checks/tenants"),
    "gateway_pgx": Layer("a driver's own tests through the gateway", "tests/checks/gateway_pgx"),
    "gateway_speed": Layer("the gateway beside PgBouncer and hand-written code", "tests/checks/gateway_speed"),
    "instructions": Layer(
        "the instructions of one transfer, in the service and in the gateway", f"{RELEASE} tests/peers/instructions"
    ),
    "order_speed": Layer(
        "an order of twenty statements over a network, beside Narayana",
        f"{RELEASE} tests/peers/run --order --database-delay 1 --disk-delay 2 --rounds 3 --in-flight 1,16 "
        "--only pactum-readme,pactum-readme-borrowed,pactum-gateway,hand-written-readme,narayana,two-commits",
    ),
    "shapes_speed": Layer("transactions that turn between their databases", "tests/checks/shapes_speed"),
    "benches": Layer("short runs of the longer benches", f"{TEST} cli bench_ -- --ignored --test-threads 1"),
    "mysql": Layer("the tests of MariaDB on Oracle's MySQL", "tests/checks/mysql"),
    "server_versions": Layer("the oldest and newest PostgreSQL, MySQL and MariaDB", "tests/checks/server_versions"),
    "checkout": Layer("a clone with the line ends and links of Windows", "tests/checks/checkout"),
    "package": Layer("the Debian package's units, and the command from a git address", "tests/checks/package"),
    "release": Layer("a release's files, with the Django tutorial and Kafka over TLS", "tests/checks/release"),
    "image": Layer("the image is built and run, and Kubernetes admits the manifests", "tests/checks/image"),
    "traces": Layer("spans reach the OpenTelemetry Collector over TLS", "tests/checks/traces"),
    "book": Layer("the manual as a book, with all its links", "tests/checks/book"),
    "tutorial": Layer("the tutorial, with a project of its own", "tests/checks/tutorial"),
    "queries": Layer("sqlx's macros with two databases, and the compiler's hints", "tests/checks/queries"),
    "cargo_test": Layer("plain `cargo test`, as a newcomer runs it", "cargo test --locked"),
    "features": Layer("each crate alone, with each feature", "tests/checks/features"),
    "lean": Layer("the feature embedded-lean, beside rusqlite", "tests/checks/lean"),
    "rustdoc": Layer(
        "the crates' documentation",
        "RUSTDOCFLAGS='-D warnings' cargo doc --workspace --all-features --locked --no-deps "
        + shlex.join(workspace.without_c_libraries()),
    ),
    "oldest_rust": Layer("the oldest supported compiler", "tests/checks/oldest_rust"),
    "dependencies": Layer("licences, and unused dependencies", "tests/checks/dependencies"),
    "fuzz": Layer("Pactum's own parsers", "tests/checks/fuzz"),
    "versions": Layer("released programs together with this version", "tests/checks/versions"),
    "upgrade": Layer("a rolling upgrade of gateways and relay under load, and back", "tests/checks/upgrade"),
    "interface": Layer("breaking changes of the libraries", "tests/checks/interface"),
}


def shortened(name: str, command: str) -> Layer:
    """The part of a layer that a release runs."""
    return Layer(LAYERS[name].about, command, is_large=False)


PACKAGES = " ".join(f"--client={name}" for name in CLIENT_PACKAGES)
ONLY_SCENARIOS = [job for job in SCENARIOS if not matches(job, ["cli/runbooks.*", "system/console"])]

#: These layers do little but compile. For a release, they run in the background while other layers wait for timers.
COMPILING = ("features", "interface", "rustdoc", "lean", "queries", "oldest_rust", "dependencies")

#: These layers count slow requests, so they wait until the background has finished.
ALONE = ("traffic",)

#: What every release must pass besides .ci/run.
FOR_RELEASE = {
    **{name: LAYERS[name] for name in COMPILING},
    **{name: LAYERS[name] for name in ("incidents", "health", "versions", "upgrade", "django_packages", "provider")},
    **{name: LAYERS[name] for name in ("brokers", "package", "release", "tutorial", "book", "image")},
    **{name: LAYERS[name] for name in ("serial", "serial_released", "gateway_clients", "copied_helpers")},
    # CI runs only a sample of these.
    **{name: LAYERS[name] for name in ("simulation", "ways", "repetitions")},
    # `gateway_clients` runs the other variants, and `repetitions` runs the runbooks and the browser.
    "released_clients": shortened("released_clients", f"tests/checks/released_clients --first-variants {PACKAGES}"),
    "scenarios": shortened("scenarios", f"{RUN} {' '.join(ONLY_SCENARIOS)}"),
    # The full size needs an optimised build of its own, so a release tries new seeds at CI's size.
    "full_stack": shortened("full_stack", f"PACTUM_SEED_BASE=$SEED {TEST} full_stack"),
    # Every cut on the README's ways, and a new sample on all ways.
    "cuts": shortened(
        "cuts",
        f"{SEEDED} {TEST} system -- ways::handle::cuts ways::connection::cuts ways::gateway::cuts --test-threads 3"
        f" && PACTUM_SEED=$SEED {TEST} system ::cuts -- --include-ignored --test-threads 5",
    ),
    # The README's "Tested on" rests on these.
    **{name: LAYERS[name] for name in ("mysql", "server_versions")},
    # At full size, a gauntlet takes up to an hour and needs an optimised build. CI and `scenarios` run the other three.
    **{name: shortened(name, f"{TEST} system {name}:: -- --ignored") for name in ONLY_IN_FULL},
    **{name: LAYERS[name] for name in ALONE},
}

#: When to run each layer that a release leaves out or shortens.
OCCASIONS = {
    "after a change to the protocol or its models": ["exhaustive", "majority", "journal", "full_stack"],
    "after a change to how a way of taking part votes or commits": ["cuts"],
    "after a change to the default members or their features": ["cargo_test"],
    "after a change to a package for a framework": ["released_clients"],
    "after a change to recovery, takeover or the log": [
        *(name for name in LAYERS if name.endswith("gauntlet")),
        "patroni",
    ],
    "after a change to the SQL of the log or the SDK": ["sql_mutants"],
    "after a change to the suite of ways or the serial programs": ["ways_mutant", "combined_mutant", "serial_mutant"],
    "after a change to the gateway": ["gateway", "gateway_django", "gateway_pgx", "tenants"],
    "after a change to the relay's scheduler": ["relay_simulation", "relay_receivers"],
    "after a change to backups": ["backups"],
    "after a change to TLS, keepalives or the export of traces": ["proxies", "traces"],
    "after a change to a parser": ["fuzz"],
    "after adding a link or an embedded file": ["checkout"],
    "before and after work on speed": [
        *(name for name in LAYERS if name.endswith("_speed")),
        "instructions",
        "benches",
    ],
}


#: Whether a layer has passed, and the goals that it missed.
Result = tuple[bool, list[str]]


def current_commit() -> str | None:
    """The commit under test. It ends with `-dirty` if a file differs from it or is new."""
    outside_git, commit = subprocess.getstatusoutput("git rev-parse HEAD")
    return None if outside_git else commit + "-dirty" * bool(subprocess.getoutput("git status --porcelain"))


def earlier_pass(name: str, layer: Layer, reports: Path) -> Result | None:
    """The result of `run`, if this layer has passed on this very commit, at this size."""
    try:
        facts = json.loads((reports / f"{name}.json").read_text())
    except (OSError, ValueError):
        return None
    commit, command = current_commit(), layer.command.replace("$SEED", str(facts.get("seed")))
    if (
        not commit
        or commit.endswith("-dirty")
        or (facts["commit"], facts["command"], facts["passed"]) != (commit, command, True)
    ):
        return None
    print(f"{name}: passed earlier on this commit, in {facts['seconds']} s")
    return True, facts["goals_missed"]


def shell(command: str, log: Path, in_background: bool) -> list[str]:
    """Runs a command and saves its output. In the background it prints nothing, and has the lowest priority."""
    bash = ["bash", "-o", "pipefail", "-c"]
    if not in_background:
        return [*bash, f'({command}) 2>&1 | tee "$0"', str(log)]
    # Cargo locks its folder, and would make the other layers wait.
    folder = f"CARGO_TARGET_DIR={log.parent.resolve() / 'background'}"
    return ["nice", "-n", "19", "env", folder, *bash, f'({command}) >"$0" 2>&1 </dev/null', str(log)]


def run(name: str, layer: Layer, seed: int, reports: Path, in_background: bool = False) -> Result:
    """Runs a layer, and writes its output and report."""
    command, report = layer.command.replace("$SEED", str(seed)), reports / f"{name}.json"
    print(f"\n$ {command}")
    report.unlink(missing_ok=True)
    log, began = report.with_suffix(".log"), time.monotonic()
    commit = current_commit()
    with workspace.scratch(in_memory=False) as environment:
        status = subprocess.call(shell(command, log, in_background), env=environment)
        sums = counters.executed(Path(environment["PACTUM_EVIDENCE"]).read_text(), name)
    problems = counters.judge(name, sums, full=layer.is_large)
    passed, seconds = not status and not problems, round(time.monotonic() - began)
    print(*problems, f"{name}: {'ok' if passed else 'FAILED'} after {seconds} s", sep="\n")
    lines = log.read_text(errors="replace").splitlines()
    missed = [line.removeprefix(GOAL_MISSED) for line in lines if line.startswith(GOAL_MISSED)]
    facts = {
        "date": datetime.date.today().isoformat(),
        "commit": commit if commit == current_commit() else None,
        "seed": seed,
        "command": command,
        "passed": passed,
        "goals_missed": missed,
        "seconds": seconds,
        "counters": sums,
    }
    report.write_text(json.dumps(facts, indent=2) + "\n")
    return passed, missed


def run_all(layers: dict[str, Layer], background: list[str], seed: int, reports: Path) -> dict[str, Result]:
    """Runs the layers in two queues at once. Those that `background` names form the second queue."""
    queue = ThreadPoolExecutor(1)
    try:
        begun = {name: queue.submit(run, name, layers[name], seed, reports, True) for name in background}
        results = {}
        for name in (name for name in layers if name not in begun):
            if name in ALONE:
                wait(begun.values())
            results[name] = run(name, layers[name], seed, reports)
        return results | {name: future.result() for name, future in begun.items()}
    finally:
        queue.shutdown(wait=False, cancel_futures=True)


def main() -> int:
    """Returns the exit status."""
    listed = (f"{'*' if name in FOR_RELEASE else ' '} {name:<22}{layer.about}" for name, layer in LAYERS.items())
    layers = "layers:\n" + "\n".join(listed)
    occasions = "".join(f"\n  {occasion}: {' '.join(names)}" for occasion, names in OCCASIONS.items())
    parser = argparse.ArgumentParser(
        "tests/full",
        description=__doc__,
        epilog=f"{layers}\n\nwhen to run the others:{occasions}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("layers", nargs="*", metavar="LAYER", help="default: all")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 48), help="that of an earlier run")
    about_release = "what every release must pass: the layers with *, some of them shortened"
    parser.add_argument("--for-release", action="store_true", help=about_release)
    parser.add_argument("--resume", action="store_true", help="skip the layers that have passed on this commit")
    arguments = parser.parse_intermixed_args()
    offered = FOR_RELEASE if arguments.for_release else LAYERS
    option = " --for-release" if arguments.for_release else ""
    names = arguments.layers or list(offered)
    if unknown := [name for name in names if name not in offered]:
        parser.error(f"tests/full{option} has no layer {unknown[0]}\n\n{layers}")
    if not 0 <= arguments.seed < 1 << 63:
        parser.error("a seed is a number from 0 to 2^63 - 1")
    if subprocess.call("tests/install"):
        return 1
    reports = workspace.target_directory() / "tests-full"
    reports.mkdir(exist_ok=True)
    print(f"The seed of this run is {arguments.seed}.")
    earlier = {name: earlier_pass(name, offered[name], reports) for name in names if arguments.resume}
    results = {name: result for name, result in earlier.items() if result}
    left = {name: offered[name] for name in names if name not in results}
    background = [name for name in left if arguments.for_release and name in COMPILING]
    results |= run_all(left, background, arguments.seed, reports)
    print(f"\nThe output and the report of each layer are in {reports}")
    for name, (_, missed) in results.items():
        for goal in missed:
            print(f"{name}: {GOAL_MISSED}{goal}")
    if failed := [name for name, (passed, _) in results.items() if not passed]:
        print(f"To repeat what FAILED:  tests/full{option} --seed {arguments.seed}", *failed)
        print("A seed that has found a fault becomes a test: see CONTRIBUTING.md.")
    print(f"{len(names) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    workspace.exit_with(main)
