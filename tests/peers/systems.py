"""The compared systems: what they need, and the processes that make their transfers."""

import contextlib
import ctypes
import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
import urllib.parse
import zipfile
from collections.abc import Sequence
from pathlib import Path

import postgres
import processes
from processes import LIMIT, Failure

HERE = Path(__file__).resolve().parent
# The rows whose decisions are in the second bank's database.
IN_BANK = ("pactum-readme", "pactum-readme-borrowed", "pactum-readme-at-commit", "pactum-gateway", "hand-written-readme")
PACTUM = ("pactum", "pactum-one-process", "hand-written-safe", *IN_BANK, "two-commits")
JAVA = ("narayana", "atomikos", "bitronix")
# The rows that send a bank's change as one statement with the commit, and so cannot run an order.
ONLY_TRANSFERS = ("pactum", "pactum-one-process", "pactum-readme-at-commit")
RELEASE_BUILD = HERE.parents[1] / "target/release/pactum"

# As in coordinator/bench/src/participant/bank.rs: more connections do not make PostgreSQL faster.
CONNECTIONS_MAX = 64
# A fixed version, so that Maven needs the network only once.
CLASS_PATH = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath"


def check(names, pactum, delayed):
    """Fails if a program or library that these systems need is missing, and says what to install."""
    java = [name for name in names if name in JAVA]
    packages = {}
    if postgres.binaries() is None:
        packages["PostgreSQL's server (PACTUM_POSTGRES_BIN can name the directory of its programs)"] = "postgresql"
    elif postgres.psql() is None:
        packages["psql"] = "postgresql-client"
    if java and jdk_version() < 17:
        packages["a JDK, version 17 or later"] = "openjdk-17-jdk-headless"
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
    return int(re.search(r"javac (\d+)", processes.run(["javac", "-version"]))[1])


def libaio():
    """Returns the path of libaio, or None. Newer releases of Debian and Ubuntu have it under the second name."""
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
    processes.run(["mvn", "-B", "-q", "-f", HERE / name / "pom.xml", CLASS_PATH, *options])
    jars = jars.read_text()
    processes.run(["javac", "-d", directory, "-cp", jars, HERE / "Load.java", HERE / name / f"{main}.java"])
    command = ["java", "-cp", f"{directory}:{jars}", main]
    if name == "narayana":
        # The journal loads a library from a jar of its own, which needs libaio under the first name.
        native = next(jar for jar in jars.split(":") if "artemis-native" in jar)
        library = zipfile.ZipFile(native).extract("lib/linux-x86_64/libartemis-native-64.so", directory)
        path = os.path.dirname(library)
        os.symlink(libaio(), f"{path}/libaio.so.1")
        command = ["env", f"LD_LIBRARY_PATH={path}", *command]
    return command


class Child:
    """A process that reads lines from its standard input, and writes reports as in coordinator/bench/src/harness/wire.rs. It
    ends with its standard input."""

    def __init__(self, name, command, orders, directory):
        # Each has its own directory: a Java transaction manager writes its log there.
        directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=directory))
        self.name, self.log = name, directory / "stderr"
        with open(self.log, "w") as errors:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors}
            environment = {"PACTUM_LOG_LEVEL": "error", **os.environ}
            self.process = processes.start(command, cwd=directory, env=environment, text=True, **pipes)
        self.tell(orders)
        self.ready = self.hear("ready")

    def tell(self, line):
        # If the process has ended, `hear` reports it.
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(line + "\n")
            self.process.stdin.flush()

    def hear(self, expected, within=0):
        """Returns the content of the next report. It may take this many seconds longer than the usual limit."""
        limit = threading.Timer(within + LIMIT, processes.stop, [self.process])
        limit.start()
        try:
            line = self.process.stdout.readline()
        finally:
            limit.cancel()
        report = json.loads(line or "{}")
        if report == expected:
            return None
        if expected not in report:
            raise Failure(f"{self.name}: {line.strip() or 'ended'}\n{self.log.read_text()[-2000:]}")
        return report[expected]

    def stop(self):
        self.process.stdin.close()
        self.process.wait(LIMIT)


class System:
    """A compared system. Its process `load` makes the transfers."""

    def measure(self, in_flight, warm_up, measure, counters=(), meanwhile=dict):
        """Returns the load's results with those of `meanwhile`, and by how much each counter grew in that time."""
        self.load.tell(self.order(in_flight, warm_up, measure))
        self.load.hear("began", warm_up)
        before = [counter() for counter in counters]
        more = meanwhile()
        self.load.hear("ending", measure)
        counted = [counter() - earlier for counter, earlier in zip(counters, before)]
        return {**self.load.hear("ended"), **more}, counted

    def stop(self):
        for child in reversed(self.children):
            child.stop()


class Java(System):
    """A JVM with a transaction manager."""

    def __init__(self, name, command, banks, directory, statements=None):
        jdbc = "jdbc:postgresql://{0.hostname}:{0.port}{0.path}?user={0.username}&password={0.password}"
        urls = [jdbc.format(urllib.parse.urlsplit(bank)) for bank in banks]
        scripts = [";".join(script) for script in statements or ([], [])]
        self.load = Child(name, command, "\n".join(urls + scripts), directory)
        self.children = [self.load]

    def order(self, in_flight, warm_up, measure):
        return f"{in_flight} {round(warm_up * 1000)} {round(measure * 1000)}"


class Gateway:
    """A gateway beside the service, with a coordinator inside."""

    def __init__(self, program: str, banks: list[str], log: str, wrapper: Sequence[str] = ()) -> None:
        command = [*wrapper, program, "gateway", "-o", "json", f"--log={log}"]
        command += [f"--{name}=127.0.0.1:0" for name in ("listen", "monitor-listen", "admin-listen")]
        command += [f"--database=bank-{number}={url}" for number, url in enumerate(banks)]
        environment = {"PATH": os.environ["PATH"], "PACTUM_LOG_LEVEL": "error"}
        self.process = processes.start(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        if not (addresses := self.process.stdout.readline()):
            raise Failure("the gateway has not started")
        server = postgres.url(json.loads(addresses)["clients"].rpartition(":")[2]).rpartition("/")[0]
        self.banks = [f"{server}/bank-{number}" for number in range(len(banks))]

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(LIMIT)


class Pactum(System):
    """The processes of `pactum bench transfer`. The `wrapper` starts the gateway, or else the load."""

    def __init__(self, name, program, banks, log, in_flight, directory, statements=None, wrapper=()):
        self.children, self.statements = [], statements

        def start(name, orders, wrapper=()):
            self.children.append(bench_child(program, name, orders, directory, wrapper))
            return self.children[-1]

        # As `pool_size` in coordinator/bench/src/participant/bank.rs.
        connections = min(in_flight + in_flight // 4, CONNECTIONS_MAX) + 2
        if name in IN_BANK:
            log = banks[1]
        if name == "pactum":
            coordinator = start("coordinator", {"coordinator": {"log": log, "prepare_record_after": None}})
            url, resources = f"http://{coordinator.ready['public']}", ["bank-1", "bank-2"]
            for resource, bank in zip(resources, banks):
                orders = {"resource": resource, "coordinator": url, "database": bank, "connections": connections}
                start(resource, {"bank": orders})
            self.work = {"transfer": {"coordinator": url, "banks": resources}}
        elif name in ("pactum-gateway", "two-commits"):
            if through_gateway := name == "pactum-gateway":
                self.children.append(Gateway(program, banks, log, wrapper))
                banks, wrapper = self.children[-1].banks, ()
            self.work = {"nested": {"banks": banks, "connections": connections, "through_gateway": through_gateway}}
        elif name.startswith("pactum-"):
            way = "statements" if name in ONLY_TRANSFERS else "sqlx_in_turn"
            orders = {"banks": banks, "log": log, "connections": connections, "way": way}
            self.work = {"one_process": {**orders, "owns_sessions": name == "pactum-readme"}}
        else:
            orders = {"banks": banks, "decisions": log, "connections": connections, "in_turn": name in IN_BANK}
            self.work = {"hand_written": orders}
        self.load = start("load", "load", wrapper)

    def order(self, in_flight, warm_up, measure, done_min=1):
        run = {"work": self.work, "in_flight": in_flight, "done_min": done_min, "statements": self.statements}
        return json.dumps({**run, "warm_up": duration(warm_up), "measure": duration(measure)})

    def make(self, in_flight: int, transfers: int) -> dict:
        """Makes at least this many transfers, however long that takes. Returns the load's results."""
        self.load.tell(self.order(in_flight, 0, 0, transfers))
        self.load.hear("began", LIMIT)
        self.load.hear("ending", 10 * LIMIT)
        return self.load.hear("ended")


def bench_child(program: str, name: str, orders: object, directory: Path, wrapper: Sequence[str] = ()) -> Child:
    """Starts a process of `pactum bench`."""
    return Child(name, [*wrapper, os.path.abspath(shutil.which(program)), "bench-child"], json.dumps(orders), directory)


def slow_disk(milliseconds: float, directory: Path) -> list[str]:
    """Compiles slow_disk.c. Returns the beginning of a command whose forced writes take at least this long."""
    if shutil.which("cc") is None:
        raise Failure("missing: a C compiler\nOn Debian and Ubuntu:  sudo apt-get install gcc")
    library, micros = directory / "slow_disk.so", round(milliseconds * 1000)
    processes.run(["cc", "-shared", "-fPIC", f"-DSLOW_DISK_MICROS={micros}", "-o", library, HERE / "slow_disk.c"])
    library.chmod(0o755)
    return ["env", f"LD_PRELOAD={library}"]


def delay(program: str, urls: list[str], seconds: float, directory: Path) -> tuple[list[str], dict[str, float]]:
    """Starts the forwarder of `pactum bench transfer --database-delay`. Returns its URLs, and the measured round trip."""
    orders = {"delay": {"databases": urls, "delay": duration(seconds)}}
    delaying = bench_child(program, "delay", orders, directory).hear("delaying")
    return delaying["databases"], delaying["round_trip"]


def duration(seconds):
    """Returns the JSON form of Rust's `Duration`."""
    return {"secs": int(seconds), "nanos": round(seconds % 1 * 1_000_000_000)}
