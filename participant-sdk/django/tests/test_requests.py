"""The middleware, the admin, and calls between services."""

import asyncio
import threading
from contextlib import suppress

import httpx
import pytest
import requests
from django.contrib.auth.models import User
from django.core.asgi import get_asgi_application
from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
from django.core.wsgi import get_wsgi_application
from django.db import DatabaseError, connections, transaction
from django.test import Client, modify_settings
from kit import IS_FULL, side_by_side, until
from shop.models import names, write
from shop.urls import hooks
from support import No, rows

from pactum_django import Aborted, atomic, call, gateway
from pactum_django.backend import current

OURS = {"Authorization": "ours"}
#: The database of a caller. The service has the other two.
OWN = "third"


@pytest.fixture(params=[[], ["default"], ["default", "stock"]])
def client(request, monkeypatch):
    for alias in request.param:
        monkeypatch.setitem(connections[alias].settings_dict, "ATOMIC_REQUESTS", True)
    return Client(raise_request_exception=False)


@pytest.fixture(scope="module")
def service():
    with ThreadedWSGIServer(("127.0.0.1", 0), WSGIRequestHandler) as server, pytest.MonkeyPatch.context() as patch:
        patch.setenv("no_proxy", "*")
        server.set_app(get_wsgi_application())
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_request_commits_in_all_databases_or_in_none(client):
    cases = {
        "view/a/raise": 500,
        "view/b/orphan": 500,
        "view/c/503": 503,
        "api/d/raise": 400,
        "view/e/swallow": 500,
        "view/f/200": 200,
        "api/g/401": 401,
    }
    assert {path: client.post(f"/{path}").status_code for path in cases} == cases
    assert rows() == {"f", "g"} and hooks == [{"f"}, {"f", "g"}]


@pytest.mark.parametrize("query", ["", "bare"])
@pytest.mark.parametrize("lock", ["select", "update"])
@pytest.mark.parametrize("post", [requests.post, atomic(OWN)(lambda url: call(requests.post, url, headers=OURS))])
def test_the_lock_of_a_view_guards_another_database(service, lock, post, query):
    write("lock", "stock")
    urls = [f"{service}/number/{lock}{each}?{query}" for each in range(30 if IS_FULL else 6)]
    assert all(side_by_side(6, post, urls))


@pytest.mark.parametrize("query", ["late", "late&bare"])
def test_a_lock_may_come_after_work_in_two_other_databases(query):
    write("lock")
    Client().post(f"/number/select?{query}")
    assert names("default") == {"lock", "select", "0"}


def test_a_view_can_stay_outside():
    assert Client(raise_request_exception=False).post("/alone/a/raise").status_code == 500
    assert rows() == {"a"}


def test_requests_at_once_under_asgi():
    async def post():
        transport = httpx.ASGITransport(get_asgi_application())
        async with httpx.AsyncClient(transport=transport, base_url="http://testserver") as client:
            paths = [f"/{kind}/{kind}{end}/{end}" for kind in ("view", "async") for end in ("200", "raise")]
            return [each.status_code for each in await asyncio.gather(*map(client.post, paths))]

    assert asyncio.run(post()) == [200, 500, 200, 500]
    assert rows() == {"view200", "async200"}


@pytest.mark.parametrize("without", [[], ["pactum_django.AtomicRequests"]])
def test_a_block_in_the_admin_commits_with_the_admins(client, without):
    client.force_login(User.objects.get_or_create(username="admin", is_staff=True, is_superuser=True)[0])
    with modify_settings(MIDDLEWARE={"remove": without}):
        answers = [client.post("/admin/shop/row/add/", {"name": name}) for name in ("fails later", "saved")]
    assert [each.status_code for each in answers] == [500, 302] and rows() == {"saved"}


@pytest.mark.parametrize("post", [requests.post, httpx.post])
def test_a_service_commits_and_runs_its_hooks_with_its_caller(service, post):
    with suppress(No), atomic(OWN):
        call(post, f"{service}/view/aborted/200", headers=OURS, timeout=60).raise_for_status()
        raise No
    with atomic(separate_branches=True):
        write("caller")
        for status in (409, 200):
            assert call(post, f"{service}/view/{status}/{status}", headers=OURS, timeout=60).status_code == status
        assert hooks == []
    until("the hook has run", lambda: hooks)
    assert hooks == [rows()] == [{"caller", "200"}]


def test_a_second_call_needs_a_declaration(service):
    def reserve(*paths):
        for path in paths:
            call(requests.post, f"{service}/view/{path}", headers=OURS)

    with atomic(OWN):
        reserve("a/409", "b/200")
    with pytest.raises(DatabaseError, match="separate_branches=True"), atomic(OWN):
        reserve("c/200", "d/200")
    with pytest.raises(DatabaseError, match="separate_branches=True"), atomic(OWN):
        reserve("e/200")
        write("caller", "stock")
    with pytest.raises(DatabaseError, match="too late"), atomic("default", "stock"):
        write("late")
        with atomic(separate_branches=True):
            reserve("f/200")
    with atomic(separate_branches=True):
        reserve("g/200", "h/200")
    until("the hooks have run", lambda: len(hooks) == 3)
    assert rows() == set("bgh")


def test_an_inner_block_cannot_undo_a_service(service):
    with pytest.raises(Aborted, match="called a service"), atomic(OWN), suppress(No), transaction.atomic():
        call(requests.post, f"{service}/view/one/200", headers=OURS)
        raise No
    assert rows() == set()


def test_a_service_that_ignores_the_context_aborts_its_caller(service):
    with pytest.raises(Aborted, match="pactum-enlisted"), atomic(), suppress(Aborted):
        write("one")
        call(lambda headers: requests.get(f"{service}/health"))
    assert rows() == set()


def aborting(kind):
    answer = {"pactum-enlisted": "too-many", "pactum-aborted": f"{kind}; its reason"}
    return lambda headers: httpx.Response(500, headers=answer)


def test_only_a_conflict_in_a_service_is_repeated():
    kinds = ["conflict", "failed", "not reached"]

    @atomic(retries=3)
    def order():
        write("one")
        call(aborting(kinds.pop(0)))

    with pytest.raises(Aborted, match="failed; its reason"):
        order()
    assert rows() == set()


def test_the_reason_of_a_service_is_passed_on(service, monkeypatch):
    monkeypatch.setattr("shop.urls.write", lambda *_: call(aborting("conflict")))
    with pytest.raises(Aborted, match="conflict; its reason"), atomic(OWN):
        call(requests.post, f"{service}/view/one/200", headers=OURS)


def test_a_context_is_joined_or_refused(service):
    with atomic(OWN):
        assert call(requests.post, f"{service}/view/stranger/200").status_code == 403
        assert call(requests.post, f"{service}/alone/outside/200", headers=OURS).status_code == 400
        assert call(requests.post, f"{service}/health", headers=OURS).status_code == 200
    for context in ("", "nonsense", "'); COMMIT; --", "é", "a" * 5000):
        assert requests.post(f"{service}/view/x/200", headers={**OURS, "pactum-context": context}).status_code == 400
    assert rows() == set()


def test_the_gateway_takes_the_branches_of_many_calls():
    calls = ", ".join(f"ca11ed{number:010x}:stock:{1:032x}:0" for number in range(2000))
    with suppress(No), atomic():
        call(lambda headers: httpx.Response(200, headers={"pactum-enlisted": calls}))
        branches = current().branches
        assert ":stock:" in gateway.include(branches.root, branches.enlisted)
        raise No
