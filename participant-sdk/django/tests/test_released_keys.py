"""Responses that a released version has stored are replayed. tests/compat/README.md describes the sample."""

import json
from pathlib import Path

import pytest
from django.db import connections
from django.test import RequestFactory, override_settings
from django.test.client import BOUNDARY, MULTIPART_CONTENT, encode_multipart
from rest_framework.decorators import api_view

from pactum_django import idempotent

SAMPLE = Path(__file__).parents[3] / "tests/compat/0.3.0/django-keys.json"
STORE = """INSERT INTO pactum_participant.inbox (consumer, id, digest, result, expires_at)
VALUES (%(consumer)s, %(id)s, decode(%(digest)s, 'hex'), %(result)s, now() + '1 day')"""


@idempotent(scope=lambda _: "released")
def order(request):
    pytest.fail("the view has run again")


def patch(view, key, tenant):
    form = encode_multipart(BOUNDARY, {"item": "lamp"})
    headers = {"Idempotency-Key": key, "X-Tenant": tenant}
    response = view(RequestFactory().patch("/orders/7", form, MULTIPART_CONTENT, headers=headers))
    return response.render() if hasattr(response, "render") else response


@pytest.mark.parametrize(("key", "view"), [("plain", order), ("rest", api_view(["PATCH"])(order))])
def test_a_stored_key_never_runs_again(key, view):
    with connections["default"].cursor() as cursor:
        cursor.execute(STORE, json.loads(SAMPLE.read_text())[key])
    response = patch(view, key, "north")
    assert (response.status_code, json.loads(response.content)) == (201, {"order": 7})
    # Its tenant was guessed, so a site with tenants cannot tell whose response it is.
    with override_settings(PACTUM_TENANT=lambda request: request.headers["X-Tenant"]):
        assert [patch(view, key, tenant).status_code for tenant in ("north", "south")] == [409, 409]
