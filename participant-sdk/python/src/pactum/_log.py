"""The logger ``pactum``. A line that cannot be logged is dropped.

``logging`` passes the exception of a handler or filter on to the caller. That could end a thread which is about to
finish a prepared branch, or make a committed transaction look failed.
"""

import contextlib
import logging

_logger = logging.getLogger("pactum")


def _write(level: int, message: str, values: tuple[object, ...], *, exc_info: bool = False) -> None:
    with contextlib.suppress(Exception):
        # The record names the caller of `log`, and not this file.
        _logger.log(level, message, *values, exc_info=exc_info, stacklevel=3)


class _Log:
    def debug(self, message: str, *values: object) -> None:
        _write(logging.DEBUG, message, values)

    def info(self, message: str, *values: object) -> None:
        _write(logging.INFO, message, values)

    def warning(self, message: str, *values: object) -> None:
        _write(logging.WARNING, message, values)

    def error(self, message: str, *values: object) -> None:
        _write(logging.ERROR, message, values)

    def exception(self, message: str, *values: object) -> None:
        _write(logging.ERROR, message, values, exc_info=True)

    def log(self, level: int, message: str, *values: object) -> None:
        _write(level, message, values)


log = _Log()
