"""A project with three databases at the gateway, and two with another backend. MORE has further settings."""

import os

SECRET_KEY = "for tests"
ALLOWED_HOSTS = ["127.0.0.1", "testserver"]
ROOT_URLCONF = "shop.urls"
STATIC_URL = "/static/"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = [
    *(f"django.contrib.{app}" for app in ("admin", "auth", "contenttypes", "sessions", "messages")),
    "shop",
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "pactum_django.AtomicRequests",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]

SERVER = {"HOST": "127.0.0.1", "PORT": os.environ["SERVER_PORT"], "USER": "me", "PASSWORD": "secret"}
DATABASES = {
    alias: {**SERVER, "ENGINE": "pactum_django", "NAME": name, "GATEWAY": {"port": os.environ["GATEWAY_PORT"]}}
    for alias, name in {"default": "orders", "stock": "stock", "third": "third"}.items()
}
DATABASES |= {alias: {**SERVER, "ENGINE": "django.db.backends.postgresql", "NAME": alias} for alias in ("plain", "log")}
PACTUM_INDEPENDENT = ["log"]
PACTUM_TENANT = None
PACTUM_TRUSTED_CALLER = "shop.urls.is_ours"
# Once a test has imported django-pgschemas, it reads this at each deletion.
TENANTS = {}

exec(os.environ.get("MORE", ""))
