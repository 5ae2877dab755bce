"""The package's settings that name databases."""

from collections.abc import Collection

from django.conf import settings


def independent() -> Collection[str]:
    return getattr(settings, "PACTUM_INDEPENDENT", ())


def job_queue() -> str | None:
    return getattr(settings, "PACTUM_JOB_QUEUE", None)
