import json
import os
import re
import unittest
from pathlib import Path

import requests
from django.core.management import call_command
from django.db import connections
from django.db.backends.signals import connection_created
from django.test.runner import DiscoverRunner

REPORT = {"passed": [], "through_gateway": [], "past_gateway": []}


def clients_of_gateway(name):
    with requests.Session() as session:
        session.trust_env = False
        metrics = session.get(f"http://127.0.0.1:{os.environ['MONITOR_PORT']}/metrics").text
    return sum(map(float, re.findall(rf'^pactum_gateway_connections{{database="{name}"}} (.+)', metrics, re.MULTILINE)))


def note_route(connection, **_):
    # A connection without a name is for creating databases, and leads to the server also in production.
    if name := connection.settings_dict["NAME"]:
        has_its_port = connection.connection.info.port == int(os.environ["GATEWAY_PORT"])
        REPORT["through_gateway" if has_its_port and clients_of_gateway(name) else "past_gateway"].append(name)


class Result(unittest.TextTestResult):
    def addSuccess(self, test):
        super().addSuccess(test)
        REPORT["passed"].append(test.id())


class Runner(DiscoverRunner):
    """Uses the gateway's databases as they are. For one that Django creates, the backend would leave the gateway."""

    def setup_databases(self, **_):
        connections.close_all()
        connection_created.connect(note_route)
        for database in connections.all():
            call_command("migrate", database=database.alias, run_syncdb=True, verbosity=0)
            database.creation.mark_expected_failures_and_skips()

    def teardown_databases(self, old_config, **_):
        connections.close_all()

    def get_resultclass(self):
        return Result

    def suite_result(self, suite, result, **_):
        REPORT["failed"] = {test.id(): trace for test, trace in result.failures + result.errors}
        REPORT["skipped"] = [test.id() for test, _ in result.skipped]
        Path(os.environ["REPORT"]).write_text(json.dumps(REPORT, indent=2))
        # The caller judges the report.
        return 0
