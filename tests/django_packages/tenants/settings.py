from ledger.settings import *  # noqa: F403
from ledger.settings import database

ROOT_URLCONF = "tenants.urls"
SHARED_APPS = ["django_tenants", "tenants", "django.contrib.contenttypes"]
TENANT_APPS = ["ledger"]
INSTALLED_APPS = SHARED_APPS + TENANT_APPS
MIDDLEWARE = ["django_tenants.middleware.main.TenantMainMiddleware", "pactum_django.AtomicRequests"]
TENANT_MODEL = "tenants.Tenant"
TENANT_DOMAIN_MODEL = "tenants.Domain"
TENANT_LIMIT_SET_CALLS = True
ORIGINAL_BACKEND = "pactum_django"
DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
DATABASES = {
    "default": database("orders", "django_tenants.postgresql_backend"),
    "stock": database("stock", "django_tenants.postgresql_backend"),
}
