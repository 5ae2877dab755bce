from django.db import connections, transaction
from django.http import HttpResponse
from django.urls import path
from ledger.models import Tally, enter, fail_if_asked


def order(request, name):
    kind = request.tenant.schema_name
    connections["stock"].set_tenant(request.tenant)
    # This rollback also undoes the choice of the schema in both databases.
    with transaction.atomic():
        for alias in connections:
            enter(alias, kind, f"{name}-is-undone")
        transaction.set_rollback(True)
    Tally.objects.using("stock").select_for_update().get()
    tally = Tally.objects.get()
    tally.count += 1
    tally.save()
    for alias in connections:
        enter(alias, kind, name)
    fail_if_asked(kind, name)
    return HttpResponse()


handler500 = "ledger.views.show_error"
urlpatterns = [path("<name>", order)]
