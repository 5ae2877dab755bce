"""Customers buy in the unchanged shop Oscar under gunicorn, while two gateways are restarted and killed.

Arguments: the command `pactum`, and a folder for logs. tests/oscar has the project. A restart must change no answer.
In the end, orders, stock and jobs must be those of the customers who were thanked.
"""

import itertools
import json
import signal
import sys
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import requests
from gateway_django_pair import Pair
from gateway_stage import ENVIRONMENT, postgres, processes, report, say, start_server
from patroni_cluster import reserve_port

PROJECT = Path("tests/oscar")
LAMP, VASE, CHAIR = 1, 2, 3

#: The basket, and the right answer. There is no chair: Oscar catches that error, after the lamp has left the stock.
CUSTOMERS = {
    "lamp": ([LAMP], "thanked"),
    "vase": ([VASE], "thanked"),
    "chair": ([LAMP, CHAIR], "200"),
    "banned": ([VASE], "500"),
}


class Crowd:
    def __init__(self, url: str) -> None:
        self.url, self.numbers, self.is_over = url, itertools.count(), False
        self.answers: dict[str, str] = {}
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(6)]
        for thread in self.threads:
            thread.start()

    def run(self) -> None:
        while not self.is_over:
            number = next(self.numbers)
            kind = list(CUSTOMERS)[number % len(CUSTOMERS)]
            customer = f"{kind}.{number}@example.com"
            try:
                self.answers[customer] = self.buy(customer, CUSTOMERS[kind][0])
            except requests.RequestException:
                self.answers[customer] = "no answer"

    def buy(self, customer: str, basket: list[int]) -> str:
        steps = [(f"basket/add/{product}/", {"quantity": "1"}) for product in basket]
        steps += [
            ("checkout/", {"username": customer, "options": "anonymous"}),
            ("checkout/shipping-method/", {}),
            ("checkout/preview/", {"action": "place_order"}),
        ]
        with requests.Session() as browser:
            browser.trust_env = False
            for path, form in steps:
                method = "POST" if form else "GET"
                answer = browser.request(method, f"{self.url}/{path}", data=form, allow_redirects=False, timeout=120)
                if not answer.is_redirect:
                    return str(answer.status_code) if "action" in form else f"{answer.status_code} before the order"
        return "thanked" if "thank-you" in answer.headers["location"] else answer.headers["location"]

    def thanked(self) -> list[str]:
        return sorted(customer for customer, answer in self.answers.copy().items() if answer == "thanked")

    def surprises(self) -> Counter[str]:
        return Counter(
            answer for who, answer in self.answers.copy().items() if answer != CUSTOMERS[who.split(".")[0]][1]
        )

    def wait_for_orders(self) -> None:
        enough = len(self.thanked()) + 10
        try:
            processes.wait_until(lambda: len(self.thanked()) >= enough, "the shop takes no orders")
        except processes.Failure as failure:
            sys.exit(f"{failure}: {dict(self.surprises())}")

    def stop(self) -> None:
        self.is_over = True
        for thread in self.threads:
            thread.join()


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"{what}: expected {expected!r}, found {found!r}")


def sql(server: Any, database: str, *statements: str) -> list[str]:
    return sorted(server.sql(rf"\connect {database}", "SET ROLE me", *statements).split())


def disturb(pair: Pair, crowd: Crowd, server: Any) -> None:
    crowd.wait_for_orders()
    for number in (0, 1, 0, 1):
        pair.renew()
        expect("the exit status after SIGTERM", pair.stop(number, signal.SIGTERM), 0)
        pair.start(number)
        crowd.wait_for_orders()
    expect("wrong answers during the restarts", crowd.surprises(), {})
    say(f"4 restarts: all {len(crowd.answers)} customers got the right answer")
    prepared = (
        "DO 'BEGIN WHILE (SELECT count(*) FROM pg_prepared_xacts) < {} LOOP PERFORM pg_sleep(0.001); END LOOP; END'"
    )
    for branches, victims in itertools.product((1, 2), ([0], [1], [0, 1])):
        server.sql("SET statement_timeout = '1min'", prepared.format(branches))
        for number in victims:
            pair.stop(number, signal.SIGKILL)
        if len(victims) == 1:
            crowd.wait_for_orders()
        for number in victims:
            pair.start(number)
        crowd.wait_for_orders()
    crowd.stop()
    say(f"8 kills: {len(crowd.answers)} customers in all; other answers: {dict(crowd.surprises())}")
    expect("requests without an answer", crowd.surprises()["no answer"], 0)


def audit(server: Any, thanked: list[str]) -> None:
    processes.wait_until(lambda: not server.sql("SELECT gid FROM pg_prepared_xacts"), "a branch stays prepared")
    expect("orders", sql(server, "orders", "SELECT guest_email FROM order_order"), thanked)
    expect(
        "picks and their jobs",
        sql(server, "stock", "SELECT customer, packed FROM picks"),
        [f"{each}|1" for each in thanked],
    )
    expect("jobs", sql(server, "orders", "SELECT args->>'customer' FROM procrastinate_jobs"), thanked)
    sold = sorted(f"{item}|{count}" for item, count in Counter(each.split(".")[0] for each in thanked).items())
    expect("the warehouse", sql(server, "stock", "SELECT name, 1000000 - pieces FROM items WHERE pieces > 0"), sold)
    allocated = "SELECT partner_sku, num_allocated FROM partner_stockrecord WHERE num_allocated > 0"
    expect("Oscar's own count", sql(server, "orders", allocated), sold)
    say(f"both databases have exactly the {len(thanked)} orders that were confirmed")


def run(command: str, has_peer_ports: bool, log: Any) -> int:
    server, names = start_server(postgres.temporary_directory() / "server"), ["orders", "stock"]
    server.sql("CREATE ROLE me LOGIN PASSWORD 'secret'", *(f"CREATE DATABASE {name} OWNER me" for name in names))
    urls = {name: f"postgres://me:secret@127.0.0.1:{server.port}/{name}" for name in names}
    pair = Pair(command, urls, has_peer_ports, log)
    settings = {"DJANGO_SETTINGS_MODULE": "settings", "GATEWAY": json.dumps(pair.address), "MEDIA_ROOT": str(pair.home)}
    options, django = {"cwd": PROJECT, "env": ENVIRONMENT | settings}, [sys.executable, "-m", "django"]
    processes.run([*django, "migrate"], **options)
    processes.run([*django, "shell", "-c", "import catalogue"], **options)
    for name in names:
        sql(server, name, (PROJECT / f"{name}.sql").read_text())

    address, ready = f"127.0.0.1:{reserve_port()}", Path(log.name)
    gunicorn = (
        f"-m gunicorn --workers 2 --threads 3 --keep-alive 0 --bind {address} django.core.wsgi:get_wsgi_application()"
    )
    web = processes.start([sys.executable, *gunicorn.split()], stderr=log, **options)
    processes.wait_until(lambda: f"http://{address}" in ready.read_text(), "gunicorn does not listen")
    crowd = Crowd(f"http://{address}")
    disturb(pair, crowd, server)
    processes.run([*django, "procrastinate", "worker", "--one-shot"], **options)
    audit(server, crowd.thanked())
    processes.stop(web)
    pair.close()
    return len(crowd.thanked())


def check(command: str, logs: Path) -> int:
    orders = 0
    for name, has_peer_ports in {"one_machine": False, "recipe": True}.items():
        with (logs / f"{name}.log").open("w") as log:
            say(f"{name}: the servers write to {log.name}")
            orders += run(command, has_peer_ports, log)
    return orders


if __name__ == "__main__":
    report(check)
