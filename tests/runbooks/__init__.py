"""Follows the manual's runbooks with real processes: PostgreSQL servers, two gateways and a relay.

In the repository's root, with the Python of tests/python/environment:

    PACTUM=target/debug/pactum python -m unittest discover -s tests/runbooks -t tests [-k NAME]

The tests share no server, so several may run at once. A test that fails prints the processes' logs.
`PACTUM_SCALE=full` adds the repetitions that tests/full makes.
"""
