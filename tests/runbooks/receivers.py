"""Measures `pactum relay` with a small webhook, and with one that has dead topics. Fails if a goal is missed."""

import signal
import statistics
import sys
import time
from pathlib import Path

from .programs import Relay, pactum
from .servers import Server, url
from .support import processes, reserve_port, until

#: The topic, the seconds for each message, their number, and their key in SQL.
Backlog = tuple[str, float, int, str]

DEAD: list[Backlog] = [("hangs", 30, 3000, "NULL"), ("sleeps", 30, 300, "'dead' || n % 30"), ("fails", 0, 3000, "NULL")]
HEALTHY: Backlog = ("healthy", 0.02, 8000, "(n % 8)::text")


def deliver(server: Server, threads: int, *backlogs: Backlog) -> tuple[float, int]:
    """The seconds until the healthy messages have left the outbox, and how many requests they took."""
    server.sql("TRUNCATE pactum_participant.outbox, pactum_participant.lease")
    for topic, seconds, count, key in backlogs:
        publish = f"pactum_participant.publish('parcels', '{topic}', '{seconds}', {key})"
        server.sql(f"SELECT {publish} FROM generate_series(1, {count}) n")
    address, notes, log = f"127.0.0.1:{reserve_port()}", server.home / "notes", server.home / "gunicorn"
    notes.write_text("")
    log.write_text("")
    options = f"--workers 1 --threads {threads} --graceful-timeout 1 --bind {address} --env NOTES={notes}"
    command = [sys.executable, "-m", "gunicorn", *options.split(), f"--log-file={log}", "webhook"]
    web = processes.start(command, signal.SIGTERM, cwd=Path(__file__).parent)
    until("gunicorn listens", lambda: "Booting worker" in log.read_text())
    relay, began = Relay(server.home, "relay"), time.monotonic()
    relay.start(f"--database={url(server)}", f"--to=http://{address}/", "--at-once")
    while server.sql("SELECT 1 FROM pactum_participant.outbox WHERE topic = 'healthy' LIMIT 1"):
        assert time.monotonic() < began + 300, relay.output.read_text()
        time.sleep(0.2)
    took = time.monotonic() - began
    # Repetitions may still wait in the webhook's queue.
    seen = None
    while seen != (seen := notes.read_text().count("healthy")):
        time.sleep(1)
    relay.kill()
    processes.stop(web, signal.SIGTERM)
    return took, seen


def main() -> None:
    server = Server.empty("orders")
    pactum("outbox", "install", f"--database={url(server)}")
    took, requests = deliver(server, 1, ("healthy", 0.5, 100, "NULL"))
    print(f"one worker: 100 messages in {took:.1f} s (goal: 65), {requests - 100} repeated (goal: 10)", flush=True)
    ratios = sorted(deliver(server, 128, HEALTHY)[0] / deliver(server, 128, *DEAD, HEALTHY)[0] for _ in range(3))
    print("rate beside dead topics, relative (goal: 0.9):", *(f"{ratio:.2f}" for ratio in ratios))
    assert took <= 65 and 100 <= requests <= 110 and statistics.median(ratios) >= 0.9, "a goal is missed"


if __name__ == "__main__":
    with processes.cleanup:
        main()
