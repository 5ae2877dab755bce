"""Tests the shipped files for Prometheus with real incidents. `tests/checks/incidents --help` says how to run it.

A *run* starts a site of tests/traffic with a relay and light load (scenes.py), and lets Prometheus and Alertmanager
watch it (monitoring.py). Then it stages one incident (cases.py), or only restarts processes, and is judged (runs.py).
All timers keep their real lengths. rules.yaml tests the alerts for cases that no site can stage, such as a coordinator
of version 0.3.0.
"""

from pathlib import Path

SHIPPED = Path(__file__).resolve().parents[2] / "docs/monitoring"
