"""Tests the alert rules and runbooks in docs/monitoring by causing real failures, called *incidents*.

Each *run* starts a test deployment from tests/traffic, adds a relay and light load (scenes.py), and lets Prometheus and
Alertmanager watch it (monitoring.py). The run then causes one incident (cases.py), or only restarts processes, and
checks which alerts fire (runs.py). No timer is shortened.

rules.yaml tests the alerts for cases that these runs cannot produce, such as an event that no coordinator has heard of.
`tests/checks/incidents --help` says how to run the tests.
"""

from pathlib import Path

SHIPPED = Path(__file__).resolve().parents[2] / "docs/monitoring"
