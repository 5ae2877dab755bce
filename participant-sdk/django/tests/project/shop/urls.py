from contextlib import nullcontext

from asgiref.sync import sync_to_async
from django.contrib import admin
from django.db import IntegrityError, transaction
from django.http import HttpResponse
from django.urls import path
from rest_framework.decorators import api_view
from rest_framework.exceptions import ValidationError

import pactum_django
from shop.models import Row, names, write

#: What each hook has found in the stock.
hooks = []


def is_ours(request):
    return request.headers.get("Authorization") == "ours"


def work(request, name, end):
    write(name)
    transaction.on_commit(lambda: hooks.append(names("stock")), using="stock")
    if end == "raise":
        raise ValidationError("no")
    if end == "orphan":
        write("orphan", "default", parent_id=-1)
    if end == "swallow":
        try:
            write(name, "stock")
        except IntegrityError:
            pass
    return HttpResponse(status=int(end) if end.isdigit() else 200)


def number(request, name):
    names("stock")
    if "pactum-context" not in request.headers:
        Row.objects.update_or_create(name=name)
    if "late" in request.GET:
        write(name, "third")
    with nullcontext() if "bare" in request.GET else transaction.atomic("stock"):
        locks = Row.objects.using("stock")
        locks.update(parent=None) if name.startswith("update") else locks.select_for_update().get()
        write(str(sum(map(str.isdigit, names("default")))), "default")
    return HttpResponse()


def report(request, end):
    names("default")
    with pactum_django.snapshot("default", "stock"):
        count = len(names("default") | names("stock"))
    return work(request, f"{count} rows", end)


async def in_thread(request, **arguments):
    return await sync_to_async(work)(request, **arguments)


@admin.register(Row)
class RowAdmin(admin.ModelAdmin):
    @pactum_django.atomic("default", "stock")
    def save_model(self, request, row, form, change):
        row.save()
        write(row.name, "stock")

    def save_related(self, request, form, *_):
        assert form.instance.name != "fails later"


urlpatterns = [
    path("admin/", admin.site.urls),
    path("view/<name>/<end>", work),
    path("async/<name>/<end>", in_thread),
    path("api/<name>/<end>", api_view(["POST"])(work)),
    path("alone/<name>/<end>", transaction.non_atomic_requests(lambda request, **rest: work(request, **rest))),
    path("number/<name>", number),
    path("report/<end>", report),
    path("health", lambda _: HttpResponse()),
]
