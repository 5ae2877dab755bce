"""Counts the requests that fail or wait in deploys and outages. `tests/checks/traffic --help` says how to run it.

A *run* starts a fresh *site*, which is a shop with its databases and Pactum's processes (sites.py). The run sends
steady requests (load.py) during one event (events.py), and checks the answers and the rows (checker.py). The *twin* of
a run does the same with a shop that does not use Pactum.
"""
