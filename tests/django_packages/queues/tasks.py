from django.tasks import task
from ledger.models import Entry, enter
from procrastinate.contrib.django import app


def look(kind, name):
    """Its first statement is in stock, so only the worker has seen the job's database."""
    is_there = Entry.objects.using("stock").filter(kind=kind, name=name).exists()
    enter("default", kind, name if is_there else f"{name}-is-missing")


@app.task
def of_procrastinate(kind, name):
    look(kind, name)


@task
def of_django_tasks(kind, name):
    look(kind, name)
