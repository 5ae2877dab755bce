"""Counts the requests that fail or are slow during rolling restarts and outages.

Each *run* starts a fresh *site*: a small web shop with its databases and Pactum's processes (sites.py). The run sends
requests at a steady rate (load.py) during one *event*, such as an outage (events.py). Then it checks the answers and
the rows (checker.py). For comparison, the *twin* of a run does the same with a shop that does not use Pactum.

`tests/checks/traffic --help` says how to run the tests.
"""
