"""A project with two databases."""

import os

INSTALLED_APPS: list[str] = ["shop"]
DEFAULT_AUTO_FIELD: str = "django.db.models.BigAutoField"

BOTH: dict[str, object] = {
    "ENGINE": "pactum_django",
    "HOST": "localhost",
    "USER": "me",
    "PASSWORD": "secret",
    "GATEWAY": {"port": os.environ.get("GATEWAY_PORT", "7602")},
}
DATABASES: dict[str, dict[str, object]] = {"default": {**BOTH, "NAME": "orders"}, "stock": {**BOTH, "NAME": "stock"}}
