"""The SQL for the benchmark `tests/peers/run --order`: an order of four items, with ten statements in each database.

The two databases are called *banks*, because each has a table of accounts. Each statement gets an amount as `$1` and an
account as `$2`, and finds one row. An order also transfers money between the banks, so the final check of the total
balance still shows whether all orders were atomic.
"""

from kit.bank import ACCOUNTS

ITEMS = range(4)
_THIS_ORDER = "(SELECT currval('orders_id_seq'))"
MOVE_MONEY = "UPDATE accounts SET balance = balance + $1 WHERE id = $2"

#: The tables that an order needs besides `accounts`, in the first and in the second bank.
SCHEMAS = (
    [
        "CREATE TABLE orders (id bigserial PRIMARY KEY, customer bigint NOT NULL, total bigint, state text NOT NULL)",
        "CREATE INDEX ON orders (customer)",
        "CREATE TABLE lines (order_id bigint REFERENCES orders, item bigint, pieces int, PRIMARY KEY (order_id, item))",
        "CREATE TABLE payments (order_id bigint PRIMARY KEY REFERENCES orders, amount bigint NOT NULL)",
        # The tables start empty, so PostgreSQL would plan sequential scans, which get slow as the tables grow.
        "ALTER DATABASE postgres SET enable_seqscan = off",
    ],
    [
        "CREATE TABLE items (id bigint PRIMARY KEY, pieces bigint CHECK (pieces >= 0)) WITH (fillfactor = 70)",
        f"INSERT INTO items SELECT id, 1000000 FROM generate_series(0, {(ACCOUNTS + 1) * len(ITEMS)}) AS id",
        "CREATE TABLE movements (id bigserial PRIMARY KEY, item bigint NOT NULL, pieces int NOT NULL)",
        "VACUUM ANALYZE items",
    ],
)

#: The statements of one order: a list for the first database, and a list for the second.
STATEMENTS = (
    [
        "SELECT balance FROM accounts WHERE id = $2 FOR UPDATE",
        "SELECT max(id) FROM orders WHERE customer = $2",
        "INSERT INTO orders (customer, state) VALUES ($2, 'open')",
        *(f"INSERT INTO lines VALUES ({_THIS_ORDER}, $2 * {len(ITEMS)} + {item}, 1)" for item in ITEMS),
        f"INSERT INTO payments VALUES ({_THIS_ORDER}, $1)",
        f"UPDATE orders SET total = $1, state = 'paid' WHERE id = {_THIS_ORDER}",
        MOVE_MONEY,
    ],
    [
        f"SELECT min(pieces) FROM items WHERE id BETWEEN $2 * {len(ITEMS)} AND $2 * {len(ITEMS)} + {ITEMS[-1]}",
        *(
            statement
            for item in ITEMS
            for statement in (
                f"UPDATE items SET pieces = pieces - 1 WHERE id = $2 * {len(ITEMS)} + {item}",
                f"INSERT INTO movements (item, pieces) VALUES ($2 * {len(ITEMS)} + {item}, -1)",
            )
        ),
        MOVE_MONEY,
    ],
)
