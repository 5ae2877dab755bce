from ledger.settings import *  # noqa: F403

ROOT_URLCONF = "queues.urls"
INSTALLED_APPS = ["queues", "ledger", "procrastinate.contrib.django", "django_tasks_db"]
MIDDLEWARE = ["pactum_django.AtomicRequests"]
TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}}
PACTUM_JOB_QUEUE = "default"
