"""Runs hazards.mts, whose programs cannot be written as steps."""

import pytest
from clients import built
from gateway_stage import ENVIRONMENT, processes


@pytest.mark.only("node:knex")
def test_the_hazards_of_javascript(app, stage):
    variables = {
        "GATEWAY_PORT": str(stage.balancer.port),
        "SERVER_PORT": str(stage.server.port),
        "CERTIFICATE": str(stage.folder / "cert.pem"),
    }
    processes.run(["node", "--test-reporter=spec", built("node") / "dist/hazards.mjs"], env=ENVIRONMENT | variables)
