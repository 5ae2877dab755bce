"""The switch with which an application's tests run without a gateway."""

is_without_gateway = False


def without_gateway(is_on: bool = True) -> None:
    """Lets this process commit its databases one after the other, with ordinary commits. Call it only in tests.

    Sessions may then use SQLite, or a connection whose transaction a fixture rolls back.
    """
    global is_without_gateway
    is_without_gateway = is_on
