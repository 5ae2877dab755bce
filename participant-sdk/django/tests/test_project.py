"""The commands of a project: its own tests, and the system checks."""

import os
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from django.conf import settings
from kit import attempt, free_port
from support import rows

from pactum_django.checks import check_settings

SQLITE = "DATABASES = {alias: {'ENGINE': 'pactum_django.sqlite3', 'NAME': ':memory:'} for alias in DATABASES}"
POOL = "for each in DATABASES.values(): each['OPTIONS'] = {'pool': {'min_size': 1}}" if find_spec("psycopg") else ""


def python(*arguments, **variables):
    answer = attempt([sys.executable, *arguments], cwd=Path(__file__).parent / "project", env=os.environ | variables)
    return answer.code, answer.text


@pytest.mark.parametrize(
    ("command", "more"),
    [
        ("manage.py test --parallel 2", ""),
        ("manage.py test", SQLITE),
        ("-m pytest -c /dev/null --rootdir . --noconftest -p no:cacheprovider shop/tests.py", POOL),
    ],
)
def test_its_tests_need_no_gateway(command, more):
    status, output = python(*command.split(), MORE=more, GATEWAY_PORT=str(free_port()))
    assert status == 0 and ("Ran 12 tests" in output or "12 passed" in output), output


def test_a_pool_works_and_sqlite_is_only_for_tests():
    start = "from pactum_django import atomic; from shop.models import write; atomic('default', 'stock')(write)('one')"
    assert python("manage.py", "shell", "-c", start, MORE=POOL)[0] == 0 and rows() == {"one"}
    assert "only in tests" in python("manage.py", "shell", "-c", start, MORE=SQLITE)[1]


@pytest.mark.parametrize(
    ("more", "found"),
    [
        ("PACTUM_INDEPENDENT = 'log'; PACTUM_TRUSTED_CALLER = True", "E001 E005"),
        ("DATABASES['third'].update(GATEWAY='host:1', AUTOCOMMIT=False)", "E002 E004 W001"),
        ("DATABASES['third']['GATEWAY']['dbname'] = 'third_strict'; PACTUM_JOB_QUEUE = 'stock'", "E003 E010"),
        ("DATABASES['stock']['GATEWAY']['port'] = SERVER['PORT']", "E006 W002"),
        ("DATABASES['third'].update(NAME='stock', PORT=1); PACTUM_JOB_QUEUE = 'log'", "E008 E009"),
        ("MIDDLEWARE.pop()\nfor each in DATABASES.values(): each['ATOMIC_REQUESTS'] = True", "W003"),
    ],
)
def test_checks_name_a_wrong_setting(more, found):
    status, output = python("manage.py", "check", "--database=default", "--database=stock", MORE=more)
    assert status == ("E" in found) and all(f"pactum.{each}" in output for each in found.split()), output


def test_djangos_own_engine_for_mysql_is_refused_with_its_cure():
    more = "import pymysql; pymysql.install_as_MySQLdb()\n"
    absent = {"ENGINE": "django.db.backends.mysql", "NAME": "stock", "HOST": "127.0.0.1", "PORT": free_port()}
    more += f"DATABASES['plain'] = {absent}"
    block = "import pactum_django\nwith pactum_django.atomic('default', 'plain'): pass"
    # Without `--database`, Django 6.1 connects to every database for its own checks.
    for command in ["check", "--database=default"], ["shell", "--command", block]:
        assert "pactum_django.mysql" in python("manage.py", *command, MORE=more)[1]


def test_a_query_cache_is_refused(monkeypatch):
    monkeypatch.setattr(settings, "INSTALLED_APPS", ["cachalot"])
    for named, found in [("supported_only", []), (["log"], []), (["stock"], ["pactum.E007"])]:
        monkeypatch.setattr(settings, "CACHALOT_DATABASES", named, raising=False)
        assert [each.id for each in check_settings() if each.is_serious()] == found
