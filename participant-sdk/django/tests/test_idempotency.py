"""Views with the header Idempotency-Key."""

import hashlib
import io
import json
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from decimal import Decimal

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import User
from django.core.exceptions import PermissionDenied
from django.core.files.base import ContentFile
from django.core.files.uploadhandler import MemoryFileUploadHandler
from django.core.management.sql import emit_post_migrate_signal
from django.db import connections, transaction
from django.http import FileResponse, HttpResponse, JsonResponse, StreamingHttpResponse
from django.template import engines
from django.template.response import TemplateResponse
from django.test import RequestFactory
from django.test.client import encode_multipart
from kit import side_by_side, until
from rest_framework.decorators import api_view, renderer_classes
from rest_framework.renderers import BaseRenderer
from rest_framework.response import Response
from rest_framework.test import force_authenticate
from rest_framework.views import APIView
from shop.models import write
from support import rows, sql

from pactum_django import atomic, idempotent
from pactum_django.testing import IS_FOR_TESTS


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
    answers = side_by_side(4, lambda _: post(), range(4))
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


@pytest.mark.parametrize("limit", ["lock_timeout", "statement_timeout"])
def test_the_wait_for_a_key_ends_and_a_dry_run_stores_nothing(limit):
    @idempotent(scope=lambda _: "all")
    def dry_run(_):
        response = JsonResponse({}, headers={"limit": sql("default", "SHOW lock_timeout")[0][0]})
        transaction.set_rollback(True)
        return response

    request = RequestFactory().post("/", headers={"Idempotency-Key": "a"})
    assert dry_run(request)["limit"] == "0" and "Idempotent-Replayed" not in dry_run(request)
    with closing(connections["default"].copy()) as other, atomic():
        other.cursor().execute("BEGIN; SELECT pactum_participant.claim_key('all', 'a', '')")
        sql("default", f"SET LOCAL {limit} = 500")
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


def ordering(answer):
    @idempotent(scope=lambda _: "all")
    def order(request):
        response = answer(request)
        write(str(uuid.uuid4()))
        return response

    return order


def rest(answer):
    return api_view(["POST"])(ordering(answer))


def request_with(key, body=b"{}", kind="application/json", method="POST"):
    """Each time, a form gets another boundary."""
    if kind == "form":
        boundary = uuid.uuid4().hex
        body = encode_multipart(boundary, {"file": ContentFile(body, "a.txt")})
        kind = f"multipart/form-data; boundary={boundary}"
    return RequestFactory().generic(method, "/", body, kind, headers={"Idempotency-Key": key} if key else {})


def send(view, *request, **more):
    """Does what Django and a middleware do after the view."""

    async def collect():
        return [chunk async for chunk in response]

    response = view(request_with(*request, **more))
    if isinstance(response, TemplateResponse):
        response.context_data["late"] = "from a middleware"
    if hasattr(response, "render"):
        response = response.render()
    body = b"".join(async_to_sync(collect)() if getattr(response, "is_async", False) else response)
    del response["Idempotent-Replayed"]
    return response.status_code, body, response.reason_phrase, dict(response.headers)


class Reprs(BaseRenderer):
    media_type, format = "text/plain", "txt"

    def render(self, data, *_):
        return repr(data)


class Shouting(MemoryFileUploadHandler):
    def receive_data_chunk(self, data, start):
        return super().receive_data_chunk(data.upper(), start)


def with_handler(request):
    request.upload_handlers = [Shouting()]
    return HttpResponse(request.FILES["file"].read())


def serializable(request):
    body = request.read()
    sql("default", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    return HttpResponse([body, sql("default", "SHOW transaction_isolation")])


async def chunks():
    yield b"a"
    yield b"b"


def length(request):
    return HttpResponse(str(sum(map(len, iter(lambda: request.read(4096), b"")))))


PAGE = engines["django"].from_string("{% for each in items %}{{ each }}{% endfor %} {{ late }}")
CASES = {
    "stream": [ordering(lambda _: StreamingHttpResponse(iter("abc")))],
    "async stream": [ordering(lambda _: StreamingHttpResponse(chunks()))],
    "file": [ordering(lambda _: FileResponse(io.BytesIO(b"\xff" * 9000), filename="a.pdf"))],
    "large": [ordering(lambda _: HttpResponse(b"x" * 2_000_000, reason="Plenty"))],
    "template": [ordering(lambda request: TemplateResponse(request, PAGE, {"items": iter("abc")}))],
    "iterator": [rest(lambda _: Response({"items": [map(str, range(3))]}))],
    "query set": [rest(lambda _: Response(User.objects.values("pk"), content_type="application/x.users"))],
    "no JSON": [api_view(["POST"])(renderer_classes([Reprs])(ordering(lambda _: Response((b"\xff", Decimal("NaN"))))))],
    "around a REST view": [ordering(api_view(["POST"])(lambda request: Response(request.data)))],
    "two decorators": [idempotent(ordering(length), scope=lambda _: "all")],
    "streamed upload": [ordering(length), b"x" * 3_000_000, "application/octet-stream"],
    "streamed REST upload": [rest(lambda request: length(request.stream)), b"x" * 3_000_000, "image/png"],
    "broken JSON": [rest(lambda request: HttpResponse(request.body)), b"{"],
    "broken form": [ordering(length), b"x", "multipart/form-data"],
    "raw form": [ordering(lambda request: HttpResponse(str(len(request.body)))), b"x", "form"],
    "PATCH": [ordering(length), b"x", "form", "PATCH"],
    "upload handler": [ordering(with_handler), b"x", "form"],
    "isolation level": [ordering(serializable)],
    "constraints": [ordering(lambda _: HttpResponse(connections["default"].check_constraints()))],
}


@pytest.mark.parametrize("name", CASES)
def test_a_key_does_not_change_the_answer(name):
    view, *request = CASES[name]
    usual = send(view, None, *request)
    assert usual[0] == 200
    # The middleware has such a block around the view. In it no level can be set, with or without a key.
    outer = nullcontext if name == "isolation level" else atomic
    for key, around in (name, nullcontext), (f"{name} inside", outer):
        with around():
            assert send(view, key, *request) == usual
        assert send(view, key, *request) == usual
    other = request[0][:-1] + b"y" if request else b"[]"
    assert send(view, name, other, *request[1:])[0] == 422
    assert len(rows()) == 3


def test_safe_methods_ignore_the_key_and_quotes_are_no_part_of_it():
    view = ordering(lambda _: HttpResponse(str(uuid.uuid4())))
    for first, second in ('"q1"', "q1"), ('q"2', r'"q\"2"'):
        assert send(view, first) == send(view, second) == send(view, first)
    assert len(rows()) == 2
    pages = [send(view, "q1", method="GET") for _ in range(2)]
    assert pages[0][0] == 200 and pages[0] != pages[1]


@pytest.mark.parametrize("key", ['""', "''", '" "', " ", ",", r'"\"\""'])
def test_an_empty_key_is_refused_however_it_is_written(key):
    assert send(ordering(lambda _: HttpResponse()), key)[0] == 400
    assert rows() == set()


def test_only_the_first_response_has_cookies():
    response = HttpResponse()
    response.set_cookie("secret", "1")
    assert [list(ordering(lambda _: response)(request_with("cookie")).cookies) for _ in range(2)] == [["secret"], []]


def test_a_response_that_was_not_stored_is_not_made_twice(monkeypatch):
    monkeypatch.setattr("pactum_django.idempotency.PAUSES", [0.001])
    view = ordering(lambda _: StreamingHttpResponse(iter("abc")))
    with atomic():
        aborted = view(request_with("left"))
        transaction.set_rollback(True)
    assert next(iter(view(request_with("left")))) == b"a"
    assert b"".join(aborted) == b"abc"
    monkeypatch.setattr("pactum_django.responses.BODY_MAX", 999)
    assert send(ordering(lambda _: StreamingHttpResponse([b"x" * 600] * 3)), "huge")[1] == b"x" * 1800
    for key in "left", "huge":
        status, body, *_ = send(view, key)
        assert status == 409 and b"has committed" in body
    assert len(rows()) == 2


def store_as_released(cursor, key, request):
    text = json.dumps([request.method, "testserver", "/", [request.body.hex()]])
    cursor.execute(
        "SELECT pactum_participant.claim_key('all', %s, %s)", [key, hashlib.sha256(text.encode()).hexdigest()]
    )
    record = '{"status": 200, "headers": {}, "body": "b2xk"}'
    cursor.execute("SELECT pactum_participant.store_result('all', %s, %s)", [key, record])


def test_a_quoted_key_and_a_form_of_the_released_version_replay():
    request = request_with('"old"', b"x", "form", "PATCH")
    with atomic():
        store_as_released(connections["default"].cursor(), '"old"', request)
    assert ordering(length)(request).content == b"old"


def test_a_repetition_that_has_waited_with_an_old_snapshot_gets_the_response():
    def repeat():
        with closing(connections["default"]):
            sql("default", "SET default_transaction_isolation = 'serializable'")
            return send(ordering(length), "snapshot")

    with ThreadPoolExecutor(1) as threads, atomic():
        store_as_released(connections["default"].cursor(), "snapshot", request_with("snapshot"))
        answer = threads.submit(repeat)
        until("the request waits", lambda: sql("log", "SELECT 1 FROM pg_locks WHERE NOT granted"))
    assert answer.result()[1] == b"old"
