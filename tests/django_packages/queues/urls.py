from django.http import HttpResponse
from django.urls import path
from ledger.models import enter, fail_if_asked

from . import tasks

ENQUEUE = {"procrastinate": tasks.of_procrastinate.defer, "django-tasks": tasks.of_django_tasks.enqueue}


def order(request, queue, first, name):
    kind = f"{queue}-{first}"
    if first == "row":
        enter("stock", kind, name)
    ENQUEUE[queue](kind=kind, name=name)
    if first == "job":
        enter("stock", kind, name)
    fail_if_asked(kind, name)
    return HttpResponse()


handler500 = "ledger.views.show_error"
urlpatterns = [path("<queue>/<first>/<name>", order)]
