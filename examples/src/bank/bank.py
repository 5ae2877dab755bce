"""A bank account in PostgreSQL, as an HTTP service: `bank.py COORDINATOR PORT DATABASE`.

`main.rs` is the same in Rust, and explains the requests.
"""

import sys
from wsgiref.simple_server import make_server

import pactum
import psycopg

coordinator, port, url = sys.argv[1:]
database = psycopg.connect(url, autocommit=True)
database.execute("CREATE TABLE IF NOT EXISTS account AS SELECT 100::bigint AS balance")

bank = pactum.Postgres("bank-b", url)
pactum.connect(coordinator, databases=[bank])


def service(request, start_response):
    answer = ""
    if request["REQUEST_METHOD"] == "POST":
        amount = int(request["PATH_INFO"].strip("/"))
        with bank.begin() as account:  # within the transaction of the caller
            account.execute("UPDATE account SET balance = balance + %s", [amount])
    else:
        answer = "%s\n" % database.execute("SELECT balance FROM account").fetchone()
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [answer.encode()]


make_server("127.0.0.1", int(port), pactum.WsgiMiddleware(service)).serve_forever()
