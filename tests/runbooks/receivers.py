"""Measures `pactum relay` with a small webhook, and with one that has dead topics. Fails if a goal is missed."""

import signal
import sys
import time
from pathlib import Path

from kit import Relay, free_port, pactum, start
from kit.bench import compare, in_turns

from .servers import Server, url

#: Waiting messages: their topic, the webhook's seconds for each, their number, and an SQL expression for their key.
Backlog = tuple[str, float, int, str]

DEAD: list[Backlog] = [("hangs", 30, 3000, "NULL"), ("sleeps", 30, 300, "'dead' || n % 30"), ("fails", 0, 3000, "NULL")]
HEALTHY: Backlog = ("healthy", 0.02, 8000, "(n % 8)::text")


def deliver(server: Server, threads: int, *backlogs: Backlog) -> tuple[float, int]:
    """The seconds until the healthy messages have left the outbox, and how many requests they took."""
    server.sql("TRUNCATE pactum_participant.outbox, pactum_participant.lease")
    for topic, seconds, count, key in backlogs:
        publish = f"pactum_participant.publish('parcels', '{topic}', '{seconds}', {key})"
        server.sql(f"SELECT {publish} FROM generate_series(1, {count}) n")
    address, notes, log = f"127.0.0.1:{free_port()}", server.home / "notes", server.home / "gunicorn"
    notes.write_text("")
    options = f"--workers 1 --threads {threads} --graceful-timeout 1 --bind {address} --env NOTES={notes}"
    command = [sys.executable, "-m", "gunicorn", *options.split(), "webhook"]
    web = start(command, log, ready="Booting worker", last_signal=signal.SIGTERM, cwd=Path(__file__).parent)
    relay, began = Relay(server.home / "relay.log"), time.monotonic()
    relay.start(f"--database={url(server)}", f"--to=http://{address}/", "--at-once")
    waiting = "SELECT 1 FROM pactum_participant.outbox WHERE topic = 'healthy' LIMIT 1"
    relay.until("the healthy messages are sent", lambda: not server.sql(waiting), within=300, pause_max=0.2)
    took = time.monotonic() - began
    # Repeated requests may still be in the webhook's queue, so wait until their count stops growing.
    seen = None
    while seen != (seen := notes.read_text().count("healthy")):
        time.sleep(1)
    relay.kill()
    web.end(signal.SIGTERM)
    return took, seen


def main() -> None:
    server = Server.empty("orders")
    pactum("outbox", "install", f"--database={url(server)}")
    took, requests = deliver(server, 1, ("healthy", 0.5, 100, "NULL"))
    print(f"one worker: 100 messages in {took:.1f} s (goal: 65), {requests - 100} repeated (goal: 10)", flush=True)
    alone, beside_dead = in_turns(lambda dead: deliver(server, 128, *dead, HEALTHY)[0], [[], DEAD], 3)
    ratio = compare("rate beside dead topics, relative to the rate alone", alone, beside_dead, 0.9, "s")
    assert took <= 65 and 100 <= requests <= 110 and ratio >= 0.9, "a goal is missed"


if __name__ == "__main__":
    main()
