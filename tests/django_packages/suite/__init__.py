"""The settings and the runner for the tests of Django itself. See tests/checks/gateway_django_suite.py."""
