"""Customers buy in the unchanged shop Oscar under gunicorn, while two gateways are restarted and killed.

PACTUM is the path of the command. The argument is a folder for logs. tests/oscar has the project.
A restart must change no answer. In the end, orders, stock and jobs must be those of the customers who were thanked.
"""

import itertools
import json
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import requests
from gateway_django_pair import Pair
from kit import INHERITED, Clients, Postgres, Shop, cleanup, expect, free_port, run, say, start, until

PROJECT = Path("tests/oscar")
LAMP, VASE, CHAIR = 1, 2, 3

#: For each kind of customer: the basket, and the right answer. Chairs are sold out. Oscar catches that error after it
#: has taken the lamp from the stock, so the lamp must be rolled back.
CUSTOMERS = {
    "lamp": ([LAMP], "thanked"),
    "vase": ([VASE], "thanked"),
    "chair": ([LAMP, CHAIR], "200"),
    "banned": ([VASE], "500"),
}


class Crowd(Clients):
    def __init__(self, url: str) -> None:
        super().__init__(*[self.serve_next] * 6)
        self.url, self.numbers = url, itertools.count()
        self.answers: dict[str, str] = {}

    def serve_next(self) -> None:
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
        until("the shop takes orders", self.surprises, lambda _: len(self.thanked()) >= enough)


def disturb(pair: Pair, crowd: Crowd, server: Postgres) -> None:
    crowd.wait_for_orders()
    for gateway in 2 * pair.gateways:
        pair.renew()
        gateway.stop()
        gateway.start()
        crowd.wait_for_orders()
    expect("wrong answers during the restarts", crowd.surprises(), {})
    say(f"4 restarts: all {len(crowd.answers)} customers got the right answer")
    prepared = (
        "DO 'BEGIN WHILE (SELECT count(*) FROM pg_prepared_xacts) < {} LOOP PERFORM pg_sleep(0.001); END LOOP; END'"
    )
    for branches, victims in itertools.product((1, 2), ([0], [1], [0, 1])):
        server.psql("SET statement_timeout = '1min'", prepared.format(branches))
        for number in victims:
            pair.gateways[number].kill()
        if len(victims) == 1:
            crowd.wait_for_orders()
        for number in victims:
            pair.gateways[number].start()
        crowd.wait_for_orders()


def audit(shop: Shop, thanked: list[str]) -> None:
    shop.server.wait_none_prepared()
    expect("orders", shop.rows("orders", "SELECT guest_email FROM order_order"), thanked)
    picks = shop.rows("stock", "SELECT customer, packed FROM picks")
    expect("picks and their jobs", picks, [f"{each}|1" for each in thanked])
    expect("jobs", shop.rows("orders", "SELECT args->>'customer' FROM procrastinate_jobs"), thanked)
    sold = sorted(f"{item}|{count}" for item, count in Counter(each.split(".")[0] for each in thanked).items())
    expect("the warehouse", shop.rows("stock", "SELECT name, 1000000 - pieces FROM items WHERE pieces > 0"), sold)
    allocated = "SELECT partner_sku, num_allocated FROM partner_stockrecord WHERE num_allocated > 0"
    expect("Oscar's own count", shop.rows("orders", allocated), sold)
    say(f"both databases have exactly the {len(thanked)} orders that were confirmed")


def trade(has_peer_ports: bool, log: Path) -> int:
    shop = Shop("orders", "stock")
    pair = Pair({name: shop.url(name) for name in shop.databases}, has_peer_ports, log)
    settings = {"DJANGO_SETTINGS_MODULE": "settings", "GATEWAY": json.dumps(pair.address), "MEDIA_ROOT": str(pair.home)}
    options: dict[str, Any] = {"cwd": PROJECT, "env": INHERITED | settings}
    django = [sys.executable, "-m", "django"]
    run([*django, "migrate"], **options)
    run([*django, "shell", "-c", "import catalogue"], **options)
    for name in shop.databases:
        shop.rows(name, (PROJECT / f"{name}.sql").read_text())

    address = f"127.0.0.1:{free_port()}"
    gunicorn = (
        f"gunicorn --workers 2 --threads 3 --keep-alive 0 --bind {address} django.core.wsgi:get_wsgi_application()"
    )
    start([sys.executable, "-m", *gunicorn.split()], log, ready=f"http://{address}", **options)
    crowd = Crowd(f"http://{address}")
    with crowd:
        disturb(pair, crowd, shop.server)
    say(f"8 kills: {len(crowd.answers)} customers in all; other answers: {dict(crowd.surprises())}")
    expect("requests without an answer", crowd.surprises()["no answer"], 0)

    run([*django, "procrastinate", "worker", "--one-shot"], **options)
    audit(shop, crowd.thanked())
    return len(crowd.thanked())


def check(logs: Path) -> int:
    orders = 0
    for name, has_peer_ports in {"one_machine": False, "recipe": True}.items():
        (log := logs / f"{name}.log").unlink(missing_ok=True)
        say(f"{name}: the servers write to {log}")
        with cleanup:
            orders += trade(has_peer_ports, log)
    return orders


if __name__ == "__main__":
    print(check(Path(sys.argv[1])))
