"""The shop Oscar, with a warehouse in a second database and a job queue. See tests/checks/gateway_django.py."""

import json
import os

import oscar
from oscar.defaults import *  # noqa: F403

SECRET_KEY = "for tests"
ALLOWED_HOSTS = ["127.0.0.1"]
SITE_ID = 1
ROOT_URLCONF = "warehouse.urls"
STATIC_URL, MEDIA_URL, MEDIA_ROOT = "/static/", "/media/", os.environ["MEDIA_ROOT"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = [*oscar.INSTALLED_APPS, "sorl.thumbnail", "procrastinate.contrib.django", "warehouse"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "oscar.apps.basket.middleware.BasketMiddleware",
    "pactum_django.AtomicRequests",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "oscar.core.context_processors.metadata",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]
HAYSTACK_CONNECTIONS = {"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}}
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"all": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["all"]},
}
OSCAR_ALLOW_ANON_CHECKOUT = True
# Sessions are saved after the view. In a database, a kill at that moment would give an error for a committed order.
SESSION_ENGINE = "django.contrib.sessions.backends.signed_cookies"

BOTH = {
    "ENGINE": "pactum_django",
    "USER": "me",
    "PASSWORD": "secret",
    "CONN_MAX_AGE": None,
    "GATEWAY": json.loads(os.environ["GATEWAY"]),
}
DATABASES = {"default": {**BOTH, "NAME": "orders", "ATOMIC_REQUESTS": True}, "stock": {**BOTH, "NAME": "stock"}}
