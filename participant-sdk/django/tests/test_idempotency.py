"""Views with the header Idempotency-Key."""

import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.contrib.auth.models import User
from django.core.exceptions import PermissionDenied
from django.core.files.base import ContentFile
from django.db import connections
from django.http import JsonResponse
from django.test import RequestFactory
from rest_framework.decorators import api_view
from rest_framework.response import Response
from rest_framework.test import force_authenticate
from shop.models import write
from support import rows, sql

from pactum_django import atomic, idempotent


def view(kind):
    @idempotent
    def order(request, status=201):
        write(str(name := uuid.uuid4()))
        return kind(
            {"name": name, "file": request.FILES["file"].read().decode()},
            status=status,
            headers={"Location": f"/{name}"},
        )

    return api_view(["POST"])(order) if kind is Response else order


@pytest.mark.parametrize("kind", [JsonResponse, Response])
def test_a_repetition_gets_the_first_response(kind):
    def post(key=kind.__name__, text="lamp", user=1, **more):
        form = {"file": ContentFile(text, "a.txt"), "csrfmiddlewaretoken": uuid.uuid4()}
        request = RequestFactory().post("/", form, headers={} if key is None else {"Idempotency-Key": key})
        request.user = User(pk=user)
        force_authenticate(request, request.user)
        response = view(kind)(request, **more)
        connections.close_all()
        return response.render() if isinstance(response, Response) else response

    assert post(status=409).status_code == 409 and rows() == set()
    with ThreadPoolExecutor(4) as threads:
        answers = list(threads.map(lambda _: post(), range(4)))
    (name,) = rows()
    assert {(each.status_code, each["Location"], each["Content-Type"]) for each in answers} == {
        (201, f"/{name}", "application/json")
    }
    assert len({each.content for each in answers}) == 1 and b"lamp" in answers[0].content
    assert sum("Idempotent-Replayed" in each for each in answers) == 3
    others = [post(text="vase"), post(key=""), post(key="x" * 257), post(user=2), post(key=None)]
    assert [each.status_code for each in others] == [422, 400, 400, 201, 201] and len(rows()) == 3


def test_strangers_share_no_scope():
    with pytest.raises(PermissionDenied):
        view(JsonResponse)(RequestFactory().post("/", headers={"Idempotency-Key": "a"}))


def test_a_message_before_the_second_database_belongs_to_a_branch():
    with atomic():
        sql("default", "SELECT pactum_participant.publish('events', 'topic', 'body')")
        write("one")
    assert sql("default", "SELECT branch IS NULL FROM pactum_participant.outbox") == [(False,)]
