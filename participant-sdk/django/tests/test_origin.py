"""The names that operators see."""

import json

from django.test import Client
from django.views.generic import RedirectView
from shop.models import write
from support import sql

from pactum_django import atomic, origin


def last_details():
    [(details,)] = sql("default", "SELECT details FROM pactum.decisions ORDER BY decided_at DESC LIMIT 1")
    return json.loads(details)


def test_the_log_names_the_view_or_else_the_function():
    for kind, view in ("view", "work"), ("async", "in_thread"):
        assert Client().post(f"/{kind}/{kind}/200").status_code == 200
        assert last_details()["name"] == f"shop.urls.{view}"
    assert last_details()["labels"]["login"] == "me"

    @atomic("default", "stock")
    def job():
        write("job")

    job()
    assert last_details()["name"] == "shop.models.write"


def test_a_name_cannot_leave_its_comment():
    assert origin.path_of(RedirectView.as_view()).endswith(".RedirectView")
    token = origin.view.set("*/ü%s")
    assert origin.name() == "____s"
    origin.view.reset(token)
