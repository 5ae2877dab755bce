"""What the projects in this folder share. tests/checks/gateway_packages.py runs them."""
