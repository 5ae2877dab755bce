"""A test service that writes to a database and to a store, and can kill itself while Pactum calls the store.

A *store* is a user's own storage that takes part in transactions through four methods, its *hooks*: `prepare`,
`commit`, `abort` and `recover`. This one keeps its data in a folder.

Usage: `store_service.py FLAVOUR COORDINATOR DATABASE FOLDER [TRAP]`. FLAVOUR is `plain` or `async`, for the kind of
hooks. TRAP is the moment at which the service kills itself, such as `before commit` or `after recover`.
"""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from wsgiref.simple_server import make_server

from stores import Async, Folder

import pactum

flavour, coordinator, url, root, *trap = sys.argv[1:]
has_worked = threading.Event()


def step(name: str) -> None:
    # Kill the process if this moment is the trap. The SDK calls `recover` periodically, so a trap at `recover` counts
    # only while the store has a prepared branch.
    if name in trap and has_worked.is_set() and ("recover" not in name or Folder(Path(root)).branches()):
        os.kill(os.getpid(), signal.SIGKILL)


def trapped(hook: Callable[..., object]) -> Callable[..., object]:
    def run(*arguments: object) -> object:
        step(f"before {hook.__name__}")
        result = hook(*arguments)
        step(f"after {hook.__name__}")
        return result

    return run


async def main() -> None:
    folder = Folder(Path(root))
    for hook in ("prepare", "commit", "abort", "recover"):
        setattr(folder, hook, trapped(getattr(folder, hook)))
    orders = pactum.Postgres("orders", url)
    files = pactum.Store("files", Async(folder) if flavour == "async" else folder)

    def work(request: Any, respond: Any) -> list[bytes]:
        with orders.begin() as order:
            order.execute("insert into ledger values ('lamp', '0', 0)")
        files.add(("lamp", 1))
        has_worked.set()
        respond("200 OK", [])
        return [b"done"]

    async with pactum.connect(coordinator, databases=[orders, files]):
        server = make_server("127.0.0.1", 0, pactum.WsgiMiddleware(work))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(f"ready 127.0.0.1:{server.server_port}", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        os._exit(0)


asyncio.run(main())
