"""Views with the header Idempotency-Key."""

import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from django.contrib.auth.models import User
from django.core.exceptions import PermissionDenied
from django.core.files.base import ContentFile
from django.core.management.sql import emit_post_migrate_signal
from django.db import connections, transaction
from django.http import JsonResponse
from django.test import RequestFactory
from rest_framework.decorators import api_view
from rest_framework.response import Response
from rest_framework.test import force_authenticate
from rest_framework.views import APIView
from shop.models import write
from support import rows, sql

from pactum_django import atomic, idempotent
from pactum_django.backend import IS_FOR_TESTS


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


@pytest.mark.parametrize(("user", "headers"), [(None, {}), (User(), {}), (User(pk=1), {"Authorization": "other"})])
def test_strangers_share_no_scope(user, headers):
    request = RequestFactory().post("/", headers={"Idempotency-Key": "a", **headers})
    request.user = user
    with pytest.raises(PermissionDenied):
        view(JsonResponse)(request)


def test_the_wait_for_a_key_ends_and_a_dry_run_stores_nothing():
    @idempotent(scope=lambda _: "all")
    def dry_run(_):
        response = JsonResponse({}, headers={"limit": sql("default", "SHOW lock_timeout")[0][0]})
        transaction.set_rollback(True)
        return response

    request = RequestFactory().post("/", headers={"Idempotency-Key": "a"})
    assert dry_run(request)["limit"] == "0" and "Idempotent-Replayed" not in dry_run(request)
    with closing(connections["default"].copy()) as other, atomic():
        other.cursor().execute("BEGIN; SELECT pactum_participant.claim_key('all', 'a', '')")
        sql("default", "SET LOCAL lock_timeout = 50")
        assert dry_run(request).status_code == 409


def test_only_a_test_database_forgets_its_keys(monkeypatch):
    post = idempotent(lambda _: JsonResponse({}), scope=lambda _: "tests")
    request = RequestFactory().post("/", headers={"Idempotency-Key": "a"})
    post(request)
    for is_kept in (True, False):
        emit_post_migrate_signal(0, False, "default")
        assert ("Idempotent-Replayed" in post(request)) == is_kept
        monkeypatch.setitem(connections["default"].settings_dict, IS_FOR_TESTS, True)


def test_another_host_does_not_get_the_result():
    post = idempotent(lambda _: JsonResponse({}), scope=lambda _: "user 1 of each tenant")
    requests = [
        RequestFactory().post("/", headers={"Idempotency-Key": "a", "Host": host})
        for host in ("testserver", "127.0.0.1")
    ]
    assert [post(each).status_code for each in requests] == [200, 422]


def test_a_message_before_the_second_database_belongs_to_a_branch():
    with atomic():
        sql("default", "SELECT pactum_participant.publish('events', 'topic', 'body')")
        write("one")
    assert sql("default", "SELECT branch IS NULL FROM pactum_participant.outbox") == [(False,)]


def test_a_method_without_method_decorator_is_refused():
    class Orders(APIView):
        @idempotent
        def post(self, request):
            return Response(status=201)

    with pytest.raises(TypeError, match="method_decorator"):
        Orders.as_view()(RequestFactory().post("/", headers={"Idempotency-Key": "one"}))
