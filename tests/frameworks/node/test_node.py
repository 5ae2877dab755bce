"""Runs the Node.js tests in hazards.mts. They need JavaScript of their own, so they cannot be written in Python."""

import pytest
from clients import built
from kit import INHERITED, run


@pytest.mark.only("node:knex")
def test_the_hazards_of_javascript(app, stage):
    variables = {
        "GATEWAY_PORT": str(stage.balancer.port),
        "SERVER_PORT": str(stage.server.port),
        "CERTIFICATE": str(stage.folder / "cert.pem"),
    }
    run(["node", "--test-reporter=spec", built("node") / "dist/hazards.mjs"], env=INHERITED | variables)
