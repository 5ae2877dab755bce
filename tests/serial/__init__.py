"""Shows that a lock in any database guards all of them. `tests/checks/serial --help` says how to run it.

A *site* (sites.py) has three databases whose commits are delayed (databases.py), and two copies of each service. In a
*round*, six random programs (programs.py) run there at once, and must have the effect of a serial run (checker.py).

The services (rust/ and service.py) interpret the *steps* of a program (steps.py). They listen on their standard input:

    POST /atomic     runs the steps in a new transaction
    POST /layer      runs the steps in the caller's transaction, which the SDK's middleware reads from the headers
    POST /by_hand    does the same without the middleware

A request is `{"steps": […], "values": […]}`, where the values are the numbers that the program has read so far. The
answer is that list with the new values, or an error's text with the status 500.

In the environment, DATABASES is a JSON list of `[name, driver, URL]`, and STRICT is `yes` or `no`. COORDINATOR is the
address of a coordinator, unless LOG names the log of an embedded coordinator.
"""
