"""Tests the image and the manifests for Kubernetes with the real tools. `tests/checks/image` runs it.

The servers and programs are those of tests/runbooks.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
