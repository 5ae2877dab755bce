"""A project with two databases. Only their port is the gateway's."""

import os

INSTALLED_APPS: list[str] = ["shop"]
DEFAULT_AUTO_FIELD: str = "django.db.models.BigAutoField"

GATEWAY: dict[str, str] = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ.get("GATEWAY_PORT", "7602"),
    "USER": "me",
    "PASSWORD": "secret",
}
DATABASES: dict[str, dict[str, str]] = {"default": {**GATEWAY, "NAME": "orders"}, "stock": {**GATEWAY, "NAME": "stock"}}
