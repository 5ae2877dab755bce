from ledger.settings import *  # noqa: F403

ROOT_URLCONF = "cms.urls"
STATIC_URL = "/static/"
INSTALLED_APPS = [
    "cms",
    "ledger",
    "allauth",
    "allauth.account",
    *(f"wagtail.{name}" for name in ("users", "documents", "images", "search", "admin")),
    "wagtail",
    "taggit",
    *(f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions", "messages", "staticfiles", "postgres")),
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "allauth.account.middleware.AccountMiddleware",
    "pactum_django.AtomicRequests",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": ["django.template.context_processors.request"]},
    }
]
CACHES = {
    alias: {"BACKEND": "django.core.cache.backends.db.DatabaseCache", "LOCATION": f"cache_{alias}", "TIMEOUT": None}
    for alias in ("default", "stock")
}
WAGTAIL_SITE_NAME = "Tests"
WAGTAILADMIN_BASE_URL = "http://127.0.0.1"
ACCOUNT_EMAIL_VERIFICATION = "none"
# All visitors have the same address.
ACCOUNT_RATE_LIMITS = False


class CacheRouter:
    def db_for_read(self, model, **hints):
        return "stock" if model._meta.db_table == "cache_stock" else None

    db_for_write = db_for_read


DATABASE_ROUTERS = [CacheRouter()]
