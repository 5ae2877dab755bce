"""The compared systems: what they need, and the processes that make their transfers."""

import contextlib
import ctypes
import json
import os
import re
import shutil
import tempfile
import urllib.parse
import zipfile
from collections.abc import Sequence
from pathlib import Path

from kit import ENVIRONMENT, LIMIT, ROOT, Failure, Gateway, Process, attempt, database_options, run
from kit.postgres import url
from shapes import SHAPES

HERE = Path(__file__).resolve().parent
# The systems whose decisions are in the second bank's database.
IN_BANK = (
    "pactum-readme",
    "pactum-readme-begin",
    "pactum-readme-borrowed",
    "pactum-readme-at-commit",
    "pactum-readme-no-wait",
    "pactum-gateway",
    "pactum-gateway-no-wait",
    "pactum-gateway-prepared",
    "hand-written-readme",
)
PACTUM = ("pactum", "pactum-one-process", "hand-written-safe", *IN_BANK, "two-commits")
JAVA = ("narayana", "atomikos", "bitronix")
# The systems that send a bank's change as one statement with the commit, and so cannot run an order.
ONLY_TRANSFERS = ("pactum", "pactum-one-process", "pactum-readme-at-commit")
RELEASE_BUILD = ROOT / "target/release/pactum"

QUIET = {"PACTUM_LOG_LEVEL": "error"}

# As in coordinator/tools/bench/src/participant/bank.rs: more connections do not make PostgreSQL faster.
CONNECTIONS_MAX = 64
# A fixed version, so that Maven needs the network only once.
CLASS_PATH = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"


def check(names, pactum, delayed):
    """Fails if a program or library that these systems need is missing, and says what to install."""
    java = [name for name in names if name in JAVA]
    packages = {}
    if java and jdk_version() < 25:
        packages["a JDK, version 25 or later"] = "openjdk-25-jdk-headless"
    if java and shutil.which("mvn") is None:
        packages["Maven"] = "maven"
    if java and shutil.which("strace") is None:
        packages["strace"] = "strace"
    if "narayana" in java and libaio() is None:
        packages["libaio"] = "libaio1"
    if packages:
        install = f"On Debian and Ubuntu:  sudo apt-get install {' '.join(packages.values())}"
        raise Failure("\n    ".join(["missing:", *packages]) + f"\n{install}")
    if (delayed or len(java) < len(names)) and shutil.which(pactum) is None:
        raise Failure(f"missing: {pactum}\nRun:  cargo build --release\nOr set PACTUM to the path of a release build.")


def jdk_version():
    if shutil.which("javac") is None or shutil.which("java") is None:
        return 0
    return int(re.search(r"javac (\d+)", attempt(["javac", "-version"]).text)[1])


def libaio():
    """Returns the path of libaio, or None. Newer releases of Debian and Ubuntu call it libaio.so.1t64."""
    for name in ("libaio.so.1", "libaio.so.1t64"):
        with contextlib.suppress(OSError):
            ctypes.CDLL(name)
            return re.search(r"/.*/libaio\.so.*", Path("/proc/self/maps").read_text())[0]
    return None


def build(name, directory):
    """Compiles a Java system, and returns the command that starts it."""
    directory.mkdir()
    jars, main = directory / "class-path", name.capitalize()
    options = [f"-Dmdep.outputFile={jars}", "-Dmdep.includeScope=runtime"]
    run(["mvn", "-B", "-q", "-f", HERE / name / "pom.xml", CLASS_PATH, *options])
    jars = jars.read_text()
    run(["javac", "-d", directory, "-cp", jars, HERE / "Load.java", HERE / name / f"{main}.java"])
    command = ["java", "-cp", f"{directory}:{jars}", main]
    if name == "narayana":
        # Narayana's journal needs a native library from a jar. That library looks for the name libaio.so.1.
        native = next(jar for jar in jars.split(":") if "artemis-native" in jar)
        library = zipfile.ZipFile(native).extract("lib/linux-x86_64/libartemis-native-64.so", directory)
        path = os.path.dirname(library)
        os.symlink(libaio(), f"{path}/libaio.so.1")
        command = ["env", f"LD_LIBRARY_PATH={path}", *command]
    return command


class Child(Process):
    """Takes orders on its standard input, and reports as in coordinator/tools/bench/src/harness/wire.rs."""

    def __init__(self, name, command, orders, directory):
        # Each child has its own directory, because a Java transaction manager writes its log there.
        directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=directory))
        environment = QUIET | os.environ
        super().__init__(command, directory / f"{name}.log", talks=True, cwd=directory, env=environment)
        self.start().tell(orders)
        self.ready = self.report("ready")

    def report(self, expected, within=0):
        """Returns the content of the next report. It may take this many seconds longer than the usual limit."""
        report = json.loads(line := self.hear(within + LIMIT))
        if report == expected:
            return None
        if expected not in report:
            raise Failure(f"{self.name}: {line}\n{self.printed()[-2000:]}")
        return report[expected]

    def stop(self):
        self.close_input()
        self.wait()


class System:
    """A compared system. Its process `load` makes the transfers."""

    def measure(self, in_flight, warm_up, measure, counters=(), meanwhile=dict):
        """Returns the load's results with those of `meanwhile`, and by how much each counter grew in that time."""
        self.load.tell(self.order(in_flight, warm_up, measure))
        self.load.report("began", warm_up)
        before = [counter() for counter in counters]
        more = meanwhile()
        self.load.report("ending", measure)
        counted = [counter() - earlier for counter, earlier in zip(counters, before, strict=True)]
        return {**self.load.report("ended"), **more}, counted

    def stop(self):
        for child in reversed(self.children):
            child.stop()


class Java(System):
    """A JVM with a transaction manager."""

    def __init__(self, name, command, banks, directory, shape="AB", steps=()):
        def jdbc(url):
            bank, is_mysql = urllib.parse.urlsplit(url), url.startswith("mysql")
            start = f"jdbc:{'mariadb' if is_mysql else 'postgresql'}://{bank.hostname}:{bank.port}{bank.path}"
            return f"{start}?user={bank.username}&password={bank.password}" + "&allowPublicKeyRetrieval=true" * is_mysql

        urls = map(jdbc, banks)
        script = ";".join(f"{bank}{sql}" for step in steps or SHAPES[shape] for bank, sql in enumerate(step) if sql)
        self.load = Child(name, command, "\n".join([*urls, script]), directory)
        self.children = [self.load]

    def order(self, in_flight, warm_up, measure):
        return f"{in_flight} {round(warm_up * 1000)} {round(measure * 1000)}"


class Pactum(System):
    """The processes of `pactum bench transfer`. The `wrapper` starts the gateway, or else the load."""

    def __init__(self, name, program, banks, log, in_flight, directory, shape="AB", wrapper=()):
        name, declines_wait = name.removesuffix("-no-wait"), name.endswith("-no-wait")
        self.children = []
        self.shape = {"steps": SHAPES[shape], "is_mixed": shape == "mixed", "declines_wait": declines_wait}

        def start(name, orders, wrapper=()):
            self.children.append(bench_child(program, name, orders, directory, wrapper))
            return self.children[-1]

        # As `pool_size` in coordinator/tools/bench/src/participant/bank.rs.
        connections = min(in_flight + in_flight // 4, CONNECTIONS_MAX) + 2
        if name in IN_BANK:
            log = banks[1]
        if name == "pactum":
            coordinator = start("coordinator", {"coordinator": {"log": log, "prepare_record_after": None}})
            address, resources = f"http://{coordinator.ready['public']}", ["bank-1", "bank-2"]
            for resource, bank in zip(resources, banks, strict=True):
                orders = {"resource": resource, "coordinator": address, "database": bank, "connections": connections}
                start(resource, {"bank": orders})
            self.work = {"transfer": {"coordinator": address, "banks": resources}}
        elif name.startswith("pactum-gateway") or name == "two-commits":
            if through_gateway := name != "two-commits":
                urls = {f"bank-{number}": bank for number, bank in enumerate(banks)}
                gateway = Gateway(directory / "gateway.log", [*wrapper, program], env=ENVIRONMENT | QUIET)
                self.children.append(gateway.start(*database_options(urls | {"log": log})))
                banks, wrapper = [url(gateway.port, database=name) for name in urls], ()
            orders = {"banks": banks, "connections": connections, "through_gateway": through_gateway}
            self.work = {"nested": {**orders, "offers_commit": name == "pactum-gateway"}}
        elif name.startswith("pactum-"):
            way = "statements" if name in ONLY_TRANSFERS else "sqlx_in_turn" if name.endswith("-begin") else "handles"
            orders = {"banks": banks, "log": log, "connections": connections, "way": way}
            self.work = {"one_process": {**orders, "owns_sessions": name in ("pactum-readme", "pactum-readme-begin")}}
        else:
            orders = {
                "banks": banks,
                "decisions": log,
                "connections": connections,
                "in_turn": name in IN_BANK or shape != "AB",
            }
            self.work = {"hand_written": orders}
        self.load = start("load", "load", wrapper)

    def order(self, in_flight, warm_up, measure, done_min=1):
        run = {"work": self.work, "in_flight": in_flight, "done_min": done_min, "shape": self.shape}
        return json.dumps({**run, "warm_up": duration(warm_up), "measure": duration(measure)})

    def make(self, in_flight: int, transfers: int) -> dict:
        """Makes at least this many transfers, however long that takes. Returns the load's results."""
        self.load.tell(self.order(in_flight, 0, 0, transfers))
        self.load.report("began", LIMIT)
        self.load.report("ending", 10 * LIMIT)
        return self.load.report("ended")


def bench_child(program: str, name: str, orders: object, directory: Path, wrapper: Sequence[str] = ()) -> Child:
    """Starts a process of `pactum bench`."""
    return Child(name, [*wrapper, os.path.abspath(shutil.which(program)), "bench-child"], json.dumps(orders), directory)


def slow_disk(milliseconds: float, directory: Path) -> list[str]:
    """Compiles slow_disk.c. Returns the beginning of a command whose forced writes take at least this long."""
    if shutil.which("cc") is None:
        raise Failure("missing: a C compiler\nOn Debian and Ubuntu:  sudo apt-get install gcc")
    library, micros = directory / "slow_disk.so", round(milliseconds * 1000)
    run(["cc", "-shared", "-fPIC", f"-DSLOW_DISK_MICROS={micros}", "-o", library, HERE / "slow_disk.c"])
    library.chmod(0o755)
    return ["env", f"LD_PRELOAD={library}"]


def delay(program: str, urls: list[str], seconds: float, directory: Path) -> tuple[list[str], dict[str, float]]:
    """Starts the forwarder of `pactum bench transfer --database-delay`. Returns its URLs and the measured delay."""
    orders = {"delay": {"databases": urls, "delay": duration(seconds)}}
    delaying = bench_child(program, "delay", orders, directory).report("delaying")
    return delaying["databases"], delaying["round_trip"]


def duration(seconds):
    """Returns the JSON form of Rust's `Duration`."""
    return {"secs": int(seconds), "nanos": round(seconds % 1 * 1_000_000_000)}
