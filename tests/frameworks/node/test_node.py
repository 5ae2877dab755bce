"""Runs the Node.js tests in hazards.mts, libraries.mts and mysql-libraries.mts, which need JavaScript of their own."""

import pytest
from clients import built
from kit import INHERITED, run


@pytest.mark.only("node:knex")
@pytest.mark.postgres
@pytest.mark.parametrize("name", ["hazards", "libraries"])
def test_in_javascript(app, stage, name):
    variables = {
        "GATEWAY_PORT": str(stage.balancer.port),
        "SERVER_PORT": str(stage.server.port),
        "CERTIFICATE": str(stage.folder / "cert.pem"),
    }
    run(["node", "--test-reporter=spec", built("node") / f"dist/{name}.mjs"], env=INHERITED | variables, timeout=600)


@pytest.mark.only("node:knex")
@pytest.mark.mysql
@pytest.mark.postgres("orders")
def test_mysql_in_javascript(app, stage):
    variables = stage.driver_settings(stage.balancer.port) | {
        "GATEWAY_PORT": str(stage.balancer.port),
        "SERVER_PORT": str(stage.mysql.port),
        "CERTIFICATE": str(stage.folder / "cert.pem"),
    }
    tests = built("node") / "dist/mysql-libraries.mjs"
    run(["node", "--test-reporter=spec", tests], env=INHERITED | variables, timeout=120)
