"""Tests the container image and the Kubernetes manifests with the real tools. Run it with `tests/checks/image`."""
