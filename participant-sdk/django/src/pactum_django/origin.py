"""The name under which operators see a transaction: its view, or else the function in which it became global."""

import inspect
import re
from collections.abc import Callable
from contextvars import ContextVar

#: The dotted path of the view that runs.
view: ContextVar[str] = ContextVar("pactum_view", default="")

#: Their functions are between the program and the gateway.
_LIBRARIES = "pactum_django", "django", "contextlib", "asgiref"

#: The name stands in a comment of SQL, which must be valid in each encoding.
_UNSAFE = re.compile(r"[^\w.<>]", re.ASCII)


def path_of(function: Callable[..., object]) -> str:
    """Views of classes name their class: those of Django as `view_class`, and view sets of REST framework as `cls`."""
    named = getattr(function, "view_class", None) or getattr(function, "cls", function)
    return f"{getattr(named, '__module__', '')}.{getattr(named, '__name__', type(named).__name__)}"


def _caller() -> str:
    frame = inspect.currentframe()
    while frame:
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] not in _LIBRARIES:
            return f"{module}.{frame.f_code.co_name}"
        frame = frame.f_back
    return ""


def name() -> str:
    return _UNSAFE.sub("_", view.get() or _caller())[-64:]
