"""The pytest options and fixtures for the tests of the gateway's client libraries.

A *driver* is a small web service that uses Pactum through one framework. A test sends it *steps*, which are JSON
instructions such as "insert a row", and the driver runs them. A *variant* of a driver is the database library or mode
that it uses. A test with the fixture `app` runs once for each variant that the command line selects. A test with the
fixture `package` runs once for each selected client package.
"""

import pytest

pytest.register_assert_rewrite("stage")

from clients import CLIENTS, PACKAGES, WITH_MYSQL, Driver  # noqa: E402
from mysql_stage import MysqlStage  # noqa: E402
from stage import Stage  # noqa: E402
from steps import DATABASES, IN_MYSQL, atomic, both_now  # noqa: E402

MODES = ("readme", "speed")
FIRST_VARIANTS = [f"{package}:{variants[0]}" for package, variants in PACKAGES.items()]


def pytest_addoption(parser):
    parser.addoption("--client", action="append", help="a client such as go, or a variant such as go:gorm")
    parser.addoption("--first-variants", action="store_true", help="only the variants that CI runs")
    parser.addoption("--readme", action="store_true", help="install the packages, and run their READMEs' programs")
    parser.addoption("--speed", action="store_true", help="compare the packages with the same calls by hand")
    parser.addoption("--mysql", choices=("mariadb", "mysql"), help="put `stock` on a server of this kind")
    parser.addoption("--both", action="store_true", help="with --mysql: put `orders` there too")


def pytest_configure(config):
    if config.option.mysql:
        IN_MYSQL.extend(DATABASES if config.option.both else ["stock"])


def is_among(name, words):
    return name in words or name.partition(":")[0] in words


def chosen(config):
    names = [f"{client}:{variant}" for client, variants in CLIENTS.items() for variant in variants]
    words = config.option.client or CLIENTS
    if unknown := set(words) - {*names, *CLIENTS}:
        raise pytest.UsageError(f"There is no client {unknown.pop()}. Choose from {', '.join(names)}.")
    names = [name for name in (FIRST_VARIANTS if config.option.first_variants else names) if is_among(name, words)]
    return [name for name in names if not IN_MYSQL or is_among(name, WITH_MYSQL)]


def chosen_packages(config):
    return [package for package in PACKAGES if any(is_among(name, [package]) for name in chosen(config))]


def pytest_generate_tests(metafunc):
    if "variant" in metafunc.fixturenames:
        metafunc.parametrize("variant", chosen(metafunc.config), scope="session", indirect=True)
    if "package" in metafunc.fixturenames:
        metafunc.parametrize("package", chosen_packages(metafunc.config))


def fits_databases(item):
    """Whether the test's databases are of the kinds that it needs."""
    if item.get_closest_marker("mysql") and not IN_MYSQL:
        return False
    given = getattr(item, "callspec", None)
    usual = [given.params["db"]] if given and "db" in given.params else DATABASES
    return not any(db in IN_MYSQL for mark in item.iter_markers("postgres") for db in mark.args or usual)


def applies(item):
    if not fits_databases(item):
        return False
    if any(bool(item.get_closest_marker(mode)) != item.config.getoption(mode) for mode in MODES):
        return False
    if "all_packages" in item.fixturenames:
        return chosen_packages(item.config) == list(PACKAGES)
    if "variant" not in item.fixturenames:
        return True

    if item.get_closest_marker("not_django") and is_among(item.callspec.params["variant"], ["django"]):
        return False
    limits = [mark.args for mark in item.iter_markers("only")] + [
        [*PACKAGES, "django"] for _ in item.iter_markers("packages")
    ]
    if item.path.parent.name in CLIENTS:
        limits.append([item.path.parent.name])
    return all(is_among(item.callspec.params["variant"], words) for words in limits)


def pytest_collection_modifyitems(items):
    items[:] = filter(applies, items)


@pytest.fixture(scope="session")
def stage(request):
    # A comparison of speed must include the forced writes.
    option = request.config.option
    return MysqlStage(option.speed, option.mysql, IN_MYSQL) if IN_MYSQL else Stage(on_disk=option.speed)


@pytest.fixture(scope="session")
def variant(request):
    return request.param


@pytest.fixture
def all_packages():
    return FIRST_VARIANTS


@pytest.fixture(scope="session")
def driver(variant, stage):
    with Driver(variant, stage) as started:
        yield started


@pytest.fixture
def app(driver, stage):
    """Yields a driver. After the test, checks that no unexpected row exists, and that the driver can still commit."""
    earlier = len(driver.printed())
    yield driver
    print(driver.printed()[earlier:])
    stage.restore()
    stage.expect()
    driver.run(atomic(*both_now(9), retries=0))
    stage.expect([9], [9])
