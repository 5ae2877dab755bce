import os

SECRET_KEY = "for tests"
ALLOWED_HOSTS = ["127.0.0.1", ".test"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"all": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["all"]},
    # It reports each notification that a worker gets.
    "loggers": {"procrastinate.manager": {"level": "DEBUG"}},
}


def database(name, engine="pactum_django"):
    return {
        "ENGINE": engine,
        "NAME": name,
        "USER": "me",
        "PASSWORD": "secret",
        "HOST": "127.0.0.1",
        "PORT": os.environ["SERVER_PORT"],
        "GATEWAY": {"port": int(os.environ["GATEWAY_PORT"])},
    }


DATABASES = {"default": database("orders"), "stock": database("stock")}
