"""The layers of tests/full, and the three runs to which they belong: the soak, the release run and the benchmarks."""

import shlex
from dataclasses import dataclass

import workspace
from plan import ONLY_IN_FULL

TEST = f"cargo test {' '.join(workspace.TESTED)} --test"
LARGE = "PACTUM_SCALE=full"
SEEDED = f"{LARGE} PACTUM_SEED=$SEED"
FROM_SEED = f"{LARGE} PACTUM_SEED_BASE=$SEED"
#: tests/run then keeps the servers' files in memory. Some disks need a minute to delete those of one job.
RUN = "env -u TMPDIR tests/run"
ALOUD = "-- --nocapture --test-threads 1"
IGNORED = "-- --ignored --test-threads 1"
RELEASE = "cargo build --locked --release && PACTUM=$(realpath ${CARGO_TARGET_DIR:-target}/release/pactum)"
GAUNTLET = f"{LARGE} cargo run --locked --release -p pactum-tests --bin gauntlet --"


@dataclass(frozen=True)
class Layer:
    """A long check."""

    about: str
    #: For the shell. `$SEED` is the seed of this run.
    command: str


WHOLE = {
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
    # Only the programs that commit count towards the minimum, and those are about three of five.
    "serial_daring": Layer(
        "programs that the SDK may refuse leave no wrong rows", "tests/checks/serial --daring --seed $SEED --rounds 150"
    ),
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
    "health": Layer("`pactum check` tells if sales fail, under drawn faults", "tests/checks/health --seed $SEED"),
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
    "mysql_clients": Layer("the packages with MySQL and MariaDB, and the example", "tests/checks/mysql_clients"),
    "released_clients": Layer("the programs in the READMEs of the last release", "tests/checks/released_clients"),
    "client_speed": Layer(
        "each package beside the same calls by hand, and beside plain transactions",
        f"{RELEASE} WARM_UP=10 ROUNDS=21 tests/frameworks/run --speed",
    ),
    "gateway_django": Layer("a Django shop through restarts and kills of two gateways", "tests/checks/gateway_django"),
    "django_packages": Layer("Wagtail, allauth, tenants, queues and Django's tests", "tests/checks/django_packages"),
    "feature_speed": Layer("each feature in Rust beside its plain counterpart", "tests/checks/feature_speed"),
    "waiting_speed": Layer("what the waiting rule costs in Rust, beside 0.3.0", "tests/checks/waiting_speed"),
    "django_speed": Layer("Django's views beside those of the last release", "tests/checks/django_speed"),
    "tenants": Layer("a gateway with 5, 50 and 500 databases of one server", "tests/checks/tenants"),
    "gateway_pgx": Layer("a driver's own tests through the gateway", "tests/checks/gateway_pgx"),
    "gateway_mysql_driver": Layer("the same for a driver of MySQL", "tests/checks/gateway_mysql_driver"),
    "gateway_speed": Layer("the gateway beside PgBouncer and hand-written code", "tests/checks/gateway_speed"),
    "instructions": Layer(
        "the instructions of one transfer, in the service and in the gateway", f"{RELEASE} tests/peers/instructions"
    ),
    "order_speed": Layer(
        "an order of twenty statements over a network, beside Narayana",
        f"{RELEASE} tests/peers/run --order --database-delay 1 --disk-delay 2 --rounds 5 --in-flight 1,16 "
        "--only pactum-readme,pactum-readme-borrowed,pactum-gateway,pactum-gateway-prepared,"
        "hand-written-readme,narayana,two-commits",
    ),
    "mysql_speed": Layer(
        "reads and the order with MariaDB at the gateway",
        f"{RELEASE} $(tests/python/environment)/python tests/peers/mysql",
    ),
    "shapes_speed": Layer("transactions that turn between their databases", "tests/checks/shapes_speed"),
    "benches": Layer("short runs of the longer benches", f"{TEST} cli bench_ {IGNORED} && {TEST} benches {IGNORED}"),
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
    "dependencies": Layer("licences, and unused dependencies", "tests/checks/dependencies"),
    "fuzz": Layer("Pactum's own parsers", "tests/checks/fuzz"),
    "versions": Layer("programs of the last release together with this version", "tests/checks/versions"),
    "upgrade": Layer("a rolling upgrade of gateways and relay under load, and back", "tests/checks/upgrade"),
    "interface": Layer("breaking changes of `pactum` and `pactum-relay`", "tests/checks/interface"),
}


#: A layer whose name ends like this is a part of another. It must reach only the smaller minimums of tests/gate.txt.
SHORT = ".short"

PARTS = {
    # CI's 16 seeds are known to reach the minimums. Of 16 new ones, too few may crash the log or lose a write.
    "full_stack": Layer("100 seeds, in a debug build", f"PACTUM_SEEDS=100 PACTUM_SEED_BASE=$SEED {TEST} full_stack"),
    "cuts": Layer(
        "every cut on the README's ways, and a sample on all ways",
        f"{SEEDED} {TEST} system -- ways::handle::cuts ways::connection::cuts ways::gateway::cuts --test-threads 3"
        f" && PACTUM_SEED=$SEED {TEST} system ::cuts -- --include-ignored --test-threads 5",
    ),
    **{name: Layer("a few kills, in a debug build", f"{TEST} system {name}:: -- --ignored") for name in ONLY_IN_FULL},
    "server_versions": Layer(
        "only the tests of the log, the SDK and the gateway",
        " && ".join(f"tests/checks/server_versions {age} log sdk gateway" for age in ("oldest", "newest")),
    ),
}

LAYERS = dict(sorted({**WHOLE, **{name + SHORT: layer for name, layer in PARTS.items()}}.items()))

#: The layers that a soak draws from, with a rough guess of their minutes on two cores. A soak goes by the guess only
#: until it has seen the layer pass.
SOAK = {
    # Models and simulations
    **{"exhaustive": 20, "majority": 60, "journal": 5, "simulation": 20, "full_stack": 40, "full_stack.short": 4},
    **{"relay_simulation": 10, "fuzz": 30},
    # Random programs, and whether they find faults that are put in
    **{
        "ways": 30,
        "cuts": 100,
        "cuts.short": 20,
        "serial": 20,
        "serial_daring": 10,
        "gateway": 15,
        "repetitions": 30,
        "scenarios": 30,
    },
    **{"sql_mutants": 10, "ways_mutant": 60, "combined_mutant": 45, "serial_mutant": 5},
    # Kills and failovers
    **{"gauntlet": 60, "effects_gauntlet": 30, "keys_gauntlet": 20, "patroni": 30, "backups": 10},
    **dict.fromkeys(ONLY_IN_FULL, 60),
    **{name + SHORT: 2 for name in ONLY_IN_FULL},
    # Outages, as a site and its operators see them
    **{"health": 15, "traffic": 45, "incidents": 35, "proxies": 5, "tenants": 20, "provider": 5},
    # Other people's programs
    **{"brokers": 20, "relay_receivers": 10, "traces": 10, "server_versions": 60, "mysql": 10},
    **{
        "gateway_clients": 30,
        "mysql_clients": 60,
        "gateway_django": 10,
        "gateway_pgx": 5,
        "gateway_mysql_driver": 5,
        "django_packages": 20,
    },
    # Other builds of the same code
    **{"cargo_test": 20, "queries": 10, "lean": 10},
    # The last release
    **{"versions": 20},
}

#: These layers do little but compile. In a release run, they work in the background while others wait for timers.
COMPILING = ("features", "interface", "rustdoc", "dependencies")

#: What needs a finished version: its packages, tutorials and interfaces, the upgrade to it, and its list of servers.
RELEASE_RUN = (
    *COMPILING,
    *("checkout", "package", "release", "image", "tutorial", "book"),
    *("upgrade", "released_clients", "server_versions.short"),
)

BENCHMARKS = (*(name for name in LAYERS if name.endswith("_speed")), "instructions", "benches")

#: These layers count slow requests or measure speed. They run alone, so that no load can fail them.
ALONE = ("traffic", "health", "relay_receivers", *BENCHMARKS)

#: What to run by name, without waiting for a soak to draw it.
OCCASIONS = {
    "the protocol or its models": "exhaustive majority journal simulation full_stack",
    "how a way of taking part votes or commits": "cuts",
    "recovery, takeover or the log": "gauntlet last_branch_gauntlet majority_gauntlet patroni",
    "the SQL of the log or the SDK": "sql_mutants",
    "the gateway": "gateway gateway_gauntlet gateway_django gateway_pgx gateway_mysql_driver mysql tenants traffic",
    "a package for a framework": "gateway_clients mysql_clients released_clients",
    "problems or alerts": "health incidents",
    "the relay's scheduler": "relay_simulation relay_receivers",
    "TLS, keepalives or traces": "proxies traces",
    "a parser": "fuzz",
}
