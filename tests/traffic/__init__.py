"""Counts the requests that fail or wait in deploys and outages. `tests/checks/traffic --help` says how to run it.

A *run* starts a fresh site (sites.py), sends steady requests (load.py) during one event (events.py), and is judged
(checker.py). The servers and programs are those of tests/runbooks.
"""
