"""Runs the Node.js tests in hazards.mts and libraries.mts, which need JavaScript of their own."""

import pytest
from clients import built
from kit import INHERITED, run


@pytest.mark.only("node:knex")
@pytest.mark.parametrize("name", ["hazards", "libraries"])
def test_in_javascript(app, stage, name):
    variables = {
        "GATEWAY_PORT": str(stage.balancer.port),
        "SERVER_PORT": str(stage.server.port),
        "CERTIFICATE": str(stage.folder / "cert.pem"),
    }
    run(["node", "--test-reporter=spec", built("node") / f"dist/{name}.mjs"], env=INHERITED | variables, timeout=600)
