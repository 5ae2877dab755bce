"""Tests the image and the manifests for Kubernetes with the real tools. `tests/checks/image` runs it."""
