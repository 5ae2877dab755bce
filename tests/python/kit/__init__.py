"""The test kit: helpers that all tests, checks and benchmarks in Python share.

| Module | What it has |
|---|---|
| waiting | `until`, which waits for a condition |
| resources | temporary folders and free ports, which are released when the program ends |
| processes | child processes, which are stopped when the program ends |
| postgres | temporary PostgreSQL servers |
| mysql | temporary MariaDB and MySQL servers |
| programs | the command `pactum` as a coordinator, a gateway, a relay, or an operator's tool |
| proxy | a TCP proxy that delays, cuts or silences connections |
| web | an HTTP client and an HTTP server |
| clients | threads that make load |
| shop | a server with the databases that the examples use, and gateways in front of it |
| bench, bank | the measuring loop of the benchmarks, and the accounts that they transfer money between |
| runs | options, worker processes and reports for checks that run many scenarios in parallel |
| sql | sessions with psycopg |

Only `sql` needs more than the standard library, so the kit also works with the system's Python.
tests/python/environment and tests/checks/common.sh put the kit on Python's path.
"""

from .clients import Clients, side_by_side
from .postgres import PASSWORD, Postgres, binaries
from .processes import ENVIRONMENT, INHERITED, IS_FULL, ROOT, Answer, Process, attempt, run, say, start
from .programs import PACTUM, Coordinator, Gateway, Program, Relay, code_blocks, database_options, pactum, try_pactum
from .proxy import LateCommits, Proxy
from .resources import cleanup, free_port, give_to_server, server_account, temporary_directory
from .shop import Shop
from .waiting import LIMIT, Failure, expect, for_seconds, is_empty, until
from .web import WebServer, request

__all__ = ["PASSWORD", "Postgres", "binaries", "LateCommits", "Proxy", "Shop", "WebServer", "request"]
__all__ += ["ENVIRONMENT", "INHERITED", "IS_FULL", "ROOT", "Answer", "Process", "attempt", "run", "say", "start"]
__all__ += ["PACTUM", "Coordinator", "Gateway", "Program", "Relay", "code_blocks", "database_options", "pactum"]
__all__ += ["try_pactum", "cleanup", "free_port", "give_to_server", "server_account", "temporary_directory"]
__all__ += ["LIMIT", "Failure", "expect", "for_seconds", "is_empty", "until", "Clients", "side_by_side"]
