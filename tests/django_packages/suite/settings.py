from ledger.settings import PASSWORD_HASHERS, SECRET_KEY, database  # noqa: F401

DATABASES = {"default": database("orders"), "other": database("stock")}
TEST_RUNNER = "suite.runner.Runner"
USE_TZ = False
