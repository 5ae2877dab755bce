"""Makes Patroni fail over under the gauntlet's transfers. Prints counters to stdout, and all else to stderr.

The log and the first bank are databases of one cluster. Processes with an odd number reach it through HAProxy, and the
others by an address that lists all nodes.

With synchronous replication, the gauntlet's checker must find no violation, nothing may wait for an operator, and
commits must go on soon. With asynchronous replication commits are lost on purpose, and each loss must be reported.
"""

import argparse
import itertools
import json
import os
import re
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from kit import ENVIRONMENT, run, start, until
from patroni_cluster import Cluster, Node, http, psql

#: The most seconds from the first write on a new primary to the next commit.
GOAL = 5.0
LEDGER = "SELECT key FROM ledger"
APPLICATIONS = ("application-1", "application-2", "service-1", "service-2")
#: PostgreSQL's line at the end of a promotion or a start as primary.
READY = re.compile(r"^(\S+ \S+) UTC .*database system is ready to accept connections", re.MULTILINE)


def say(text: str) -> None:
    print(f"{datetime.now():%H:%M:%S} {text}", file=sys.stderr, flush=True)


@dataclass(frozen=True)
class Commit:
    """A transfer that its application was told has committed. Times are in seconds since 1970."""

    application: str
    key: str
    incarnation: str
    gid: str
    has_first_bank: bool
    told: float

    @property
    def began(self) -> float:
        return int(self.gid.replace("-", "")[:12], 16) / 1000


class Gauntlet:
    """The gauntlet's processes on new databases of the cluster."""

    def __init__(self, cluster: Cluster, built: Path, directory: Path) -> None:
        self.built, self.directory = built, directory
        self.log, self.bank = f"log_{directory.name}", f"bank_{directory.name}"
        self.log_urls = cluster.database(self.log)
        command = [str(built / "gauntlet"), "hosted", "-ojson", f"--keep={directory}"]
        command += [f"--standbys-min={int(cluster.is_synchronous)}", *(f"--log={url}" for url in self.log_urls)]
        command += [f"--bank={url}" for url in cluster.database(self.bank)]
        environment = {name: value for name, value in os.environ.items() if name != "PACTUM_EVIDENCE"}
        self.said = directory.with_suffix(".log")
        self.child = start(command, self.said, talks=True, last_signal=signal.SIGTERM, env=environment)
        self.commits: list[Commit] = []
        self.positions: Counter[str] = Counter()
        self.at_first_bank: set[str] = set()
        self.first_commits(0)

    def read(self) -> list[Commit]:
        """Reads on in the journals (tests/src/gauntlet/journal.rs). They lack the ids of one-shot commits."""
        if self.child.process.poll() is not None:
            raise SystemExit(f"The gauntlet has ended: see {self.said}.")
        for name in APPLICATIONS:
            if not (path := self.directory / name / "journal").exists():
                continue
            with path.open("rb") as journal:
                journal.seek(self.positions[name])
                lines = [line for line in journal if line.endswith(b"\n")]
            self.positions[name] += sum(map(len, lines))
            for kind, key, *words in (line.decode().split() for line in lines):
                if kind == "B" and "0" in (words[1], words[4]):
                    self.at_first_bank.add(key)
                elif kind == "A" and words[0] == "c" and words[2] != "-":
                    told = int(words[3]) / 1000
                    self.commits.append(Commit(name, key, words[1], words[2], key in self.at_first_bank, told))
        return self.commits

    def first_commits(self, since: float) -> dict[str, float]:
        """Waits until each application has committed a transfer with the first bank that began after this time."""

        def look() -> dict[str, float] | None:
            late = [commit for commit in self.read() if commit.has_first_bank and commit.began >= since]
            first = {commit.application: commit.told - since for commit in reversed(late)}
            return first if len(first) == len(APPLICATIONS) else None

        return until("all applications commit", look)

    def doubted(self) -> set[str]:
        """The incarnations that an operator is shown as doubted."""
        command = [str(self.built / "pactum"), "log", "status", "-ojson", "--timeout=60s", f"--log={self.log_urls[1]}"]
        status = json.loads(run(command, env=ENVIRONMENT))
        return {each["incarnation"] for each in status["incarnations"] if each["doubted"]}

    def finish(self) -> Any:
        """Ends the transfers, and returns the checker's report."""
        output, _ = self.child.process.communicate(timeout=900)
        return json.loads(output or sys.exit(f"The gauntlet has failed: see {self.said}."))


class Promotions:
    """Follows the nodes' logs from this moment on."""

    def __init__(self, cluster: Cluster) -> None:
        self.positions = {node: node.log.stat().st_size for node in cluster.nodes}

    def next(self) -> tuple[float, float]:
        """Waits for a new primary. Returns when it was promoted, and when a first write had reached its standby."""
        node, promoted = until("a node is promoted", self.look, pause_max=0.05)
        write = "BEGIN; SELECT FROM pg_logical_emit_message(true, 'probe', ''), pg_current_xact_id(); COMMIT; "
        write += "SELECT extract(epoch FROM clock_timestamp())"
        rows = until("it takes a write", lambda: psql(node.port, "postgres", write), pause_max=0.25)
        return promoted, float(rows[-1])

    def look(self) -> tuple[Node, float] | None:
        for node, position in self.positions.items():
            with node.log.open(errors="replace") as log:
                log.seek(position)
                if found := READY.search(log.read()):
                    return node, datetime.fromisoformat(found[1] + "+00:00").timestamp()
        return None


#: A fault returns its repair, which is made when commits go on.
Repair = Callable[[], object]


def switchovers(cluster: Cluster, primary: Node) -> Repair:
    order = {"leader": primary.name, "candidate": until("a standby", lambda: cluster.may_be_promoted(primary))[0]}
    # Patroni answers only after the promotion.
    http(primary.api, "/switchover", "POST", order, limit=1)
    return lambda: None


def primaries_killed(_: Cluster, primary: Node) -> Repair:
    primary.kill()
    return primary.start


def primaries_paused(_: Cluster, primary: Node) -> Repair:
    """The node wakes up as a second primary."""
    primary.signal(signal.SIGSTOP)
    return lambda: primary.signal(signal.SIGCONT)


def etcd_leaders_lost(cluster: Cluster, _: Node) -> Repair:
    leader = cluster.etcd_leader()
    leader.kill()
    cluster.etcd_leader()
    return leader.start


def etcd_majorities_lost(cluster: Cluster, primary: Node) -> Repair:
    """The primary steps down, and there is none until the members are back."""
    for member in cluster.members[1:]:
        member.kill()
    until("the primary steps down", lambda: (http(primary.api, "/patroni") or {}).get("role") == "replica")
    for member in cluster.members[1:]:
        member.start()
    return lambda: None


ROUND = (switchovers, primaries_killed, etcd_leaders_lost, primaries_paused, switchovers, etcd_majorities_lost)


def synchronous(cluster: Cluster, gauntlet: Gauntlet, failovers: int, counters: Counter[str]) -> list[str]:
    """Returns what is wrong."""
    times: list[tuple[str, dict[str, float]]] = []
    for fault in itertools.cycle(ROUND):
        primary, _ = cluster.whole()
        if counters["failovers"] >= failovers:
            break
        gauntlet.first_commits(time.time())
        promotions, began = Promotions(cluster), time.time()
        say(f"{fault.__name__}: the primary is {primary.name}")
        repair = fault(cluster, primary)
        counters[fault.__name__] += 1
        if fault is etcd_leaders_lost:
            gauntlet.first_commits(time.time())
        else:
            promoted, writes = promotions.next()
            first = gauntlet.first_commits(writes)
            counters["failovers"] += 1
            times.append((fault.__name__, first))
            each = ", ".join(f"{name} {first[name]:.1f}" for name in APPLICATIONS)
            say(
                f"  failover {counters['failovers']}: promoted after {promoted - began:.1f} s, "
                f"a write {writes - promoted:.1f} s later, then commits after {each} s; load {os.getloadavg()[0]:.0f}"
            )
        repair()
    gauntlet.first_commits(time.time())
    report = gauntlet.finish()
    counters["committed"] = report["committed"]
    say(f"the checker: {json.dumps(report)}")
    for kind in sorted({kind for kind, _ in times}):
        for who, choose in (("first", min), ("last", max)):
            seconds = [choose(first.values()) for name, first in times if name == kind]
            median, most = statistics.median(seconds), max(seconds)
            say(f"{kind}: the {who} application commits after {median:.1f} s, at most {most:.1f} s")
    wrong = {
        "violations": report["violations"],
        "transactions left in doubt": report["left_in_doubt"],
        "doubted incarnations": len(gauntlet.doubted()),
        "heuristic outcomes": int(rows(cluster, gauntlet.log, "SELECT count(*) FROM pactum.heuristics")[0]),
        f"failovers without a commit within {GOAL} s": sum(min(first.values()) > GOAL for _, first in times),
    }
    return [f"{what}: {count}" for what, count in wrong.items() if count]


def asynchronous(cluster: Cluster, gauntlet: Gauntlet, counters: Counter[str]) -> list[str]:
    """Kills a primary whose standbys lack its newest commits. Returns what is wrong."""
    primary, _ = cluster.whole()
    primary.signal_server(signal.SIGSTOP, "walsender")
    gauntlet.first_commits(time.time() + 1)
    promotions = Promotions(cluster)
    primary.kill()
    gauntlet.first_commits(promotions.next()[1])
    commits = list(gauntlet.read())
    decided = set(rows(cluster, gauntlet.log, "SELECT gid FROM pactum.decisions WHERE decision = 'commit'"))
    lost = [commit for commit in commits if commit.gid not in decided]
    kept = [commit.key for commit in commits if commit.has_first_bank and commit.gid in decided]
    until("the bank has all commits that the log has", lambda: set(rows(cluster, gauntlet.bank, LEDGER)) >= set(kept))
    # A doubt must last. Coordinators get time to lift it wrongly.
    gauntlet.first_commits(time.time() + 10)
    gauntlet.child.end(signal.SIGTERM)
    doubted = gauntlet.doubted()
    silent = [commit.gid for commit in lost if commit.incarnation not in doubted]
    counters["losses_reported"] = len(lost) - len(silent)
    say(f"asynchronous: {len(lost)} commits are lost, {len(silent)} silently; {len(doubted)} incarnations are doubted")
    return [f"the loss of {gid} is not reported" for gid in silent] + ["no commit was lost"] * (not lost)


def rows(cluster: Cluster, database: str, sql: str) -> list[str]:
    """The rows of a query that has some."""
    return until(sql, lambda: psql(cluster.port, database, sql))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("built", type=Path, help="the directory of the programs")
    parser.add_argument("logs", type=Path, help="a new directory for all logs")
    parser.add_argument("--failovers", type=int, default=30)
    arguments = parser.parse_args()
    arguments.logs.mkdir(parents=True)
    cluster, counters = Cluster(arguments.logs), Counter[str]()
    gauntlet = Gauntlet(cluster, arguments.built, arguments.logs / "synchronous")
    problems = synchronous(cluster, gauntlet, arguments.failovers, counters)
    cluster.make_asynchronous()
    problems += asynchronous(cluster, Gauntlet(cluster, arguments.built, arguments.logs / "asynchronous"), counters)
    for counter, value in counters.items():
        print(counter, value)
    for problem in problems:
        say(f"FAILED: {problem}; the logs are in {arguments.logs}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
