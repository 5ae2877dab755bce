from django.core.cache import caches
from django.db.models.functions import JSONObject
from django.http import JsonResponse
from django.urls import include, path
from ledger.models import Entry, enter, fail_if_asked


def cached(request, kind):
    return JsonResponse({alias: caches[alias].get(kind) for alias in caches})


def json_first(request, first, second, name):
    """To compile JSONObject, Django asks for the server's version on a connection that it closes afterwards."""
    for alias in (first, second):
        found = Entry.objects.using(alias).values_list(JSONObject(name="name"), flat=True).get(kind="sample")
        assert found == {"name": alias}
        enter(alias, f"json-{first}", name)
    fail_if_asked(f"json-{first}", name)
    return JsonResponse({})


handler500 = "ledger.views.show_error"
urlpatterns = [
    path("cached/<kind>", cached),
    path("json/<first>/<second>/<name>", json_first),
    path("accounts/", include("allauth.urls")),
    path("admin/", include("wagtail.admin.urls")),
    path("", include("wagtail.urls")),
]
