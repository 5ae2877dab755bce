"""Tests that a lock in one database also protects rows in other databases, by running random transactions at once.

A *site* (sites.py) is one test setup: three databases whose commits are delayed (databases.py), and two copies of each
service. A *program* (programs.py) is one random transaction. In a *round*, six programs run at once, and must have the
same effect as if they had run one after the other (checker.py). `tests/checks/serial --help` lists the options.

A program is sent to a service (rust/ or service.py) as a list of JSON instructions, its *steps* (steps.py). A service
accepts HTTP requests on the listening socket that it gets as its standard input:

    POST /atomic     runs the steps in a new transaction
    POST /layer      runs the steps in the caller's transaction, which the SDK's middleware reads from the headers
    POST /by_hand    does the same without the middleware

A request is `{"steps": […], "values": […]}`, where the values are the numbers that the program has read so far. The
answer is that list with the new values appended, or an error's text with the status 500.

In a service's environment, DATABASES is a JSON list of `[name, database library, URL]`.
COORDINATOR is the address of a coordinator. If LOG is set instead, the service runs an embedded
coordinator with the decision log at that URL. If WAITING_RULE is `off`, each transaction declines that rule.
"""
