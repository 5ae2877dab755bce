"""The name of a transaction to which the program has given none."""

import inspect
from pathlib import PurePath

_NAME_BYTES_MAX = 64


def caller() -> str:
    """The dotted path of the function that has called the SDK, or as much of its end as a name may have."""
    frame = inspect.currentframe()
    while frame:
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] != "pactum":
            if module == "__main__":
                module = PurePath(frame.f_code.co_filename).stem
            path = f"{module}.{frame.f_code.co_name}".encode(errors="replace")
            return path[-_NAME_BYTES_MAX:].decode(errors="ignore")
        frame = frame.f_back
    return ""
