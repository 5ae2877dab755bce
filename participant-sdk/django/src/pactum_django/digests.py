"""Tells whether a request with an `Idempotency-Key` is the same as an earlier one, and leaves its body unread."""

import hashlib
import json
import shutil
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import BytesIO
from tempfile import SpooledTemporaryFile
from typing import Any

from django.core.exceptions import RequestDataTooBig
from django.core.files import File
from django.core.files.uploadhandler import MemoryFileUploadHandler, TemporaryFileUploadHandler
from django.core.handlers.wsgi import LimitedStream
from django.http import RawPostDataException
from django.http.multipartparser import MultiPartParser

FORMS = "multipart/form-data", "application/x-www-form-urlencoded"


def bookmark(request: Any) -> Callable[[], Any]:
    """Returns a function that undoes all reading and parsing since now, and gives Django's own request."""
    plain = getattr(request, "_request", request)
    states = [(vars(each), dict(vars(each))) for each in (request, plain)]
    handlers = list(plain._upload_handlers)
    unread: Any = SpooledTemporaryFile(1 << 20)  # noqa: SIM115
    weakref.finalize(plain, unread.close)
    if hasattr(plain, "_stream"):
        shutil.copyfileobj(plain, unread)
    size = unread.tell()

    def rewind() -> Any:
        for attributes, earlier in states:
            attributes.clear()
            attributes.update(earlier)
        for _, files in plain._files.lists() if getattr(plain, "_files", None) else ():
            for file in files:
                with suppress(Exception):
                    file.seek(0)
        unread.seek(0)
        plain._stream = LimitedStream(unread, size)
        plain._upload_handlers = list(handlers)
        return plain

    return rewind


def digests_of(request: Any, rewind: Callable[[], Any]) -> list[str]:
    """A form counts by its fields, since its boundary and its CSRF token may differ each time.

    A second digest is that of 0.2.0, which took only a POST for a form.
    """
    digests = []

    def add(*parts: Any) -> None:
        fields = [dict(each.lists(), csrfmiddlewaretoken=None) if hasattr(each, "lists") else each for each in parts]
        digests.append(hash_of([request.method, request.get_host(), request.get_full_path(), fields]))

    # The project's handlers may have effects.
    handlers = rewind()._upload_handlers = [MemoryFileUploadHandler(), TemporaryFileUploadHandler()]
    # What is too large or cannot be parsed counts by its bytes. The view decides whether that is an error.
    with suppress(Exception):
        if hasattr(request, "accepted_renderer"):
            add(request.data)
        elif request.method == "POST" and request.content_type in FORMS:
            add(request.POST, request.FILES)
        elif request.content_type == "multipart/form-data":
            body = BytesIO(request.body) if hasattr(request, "_body") else request
            add(*MultiPartParser(request.META, body, handlers, request.encoding).parse())
    if not digests or request.method != "POST" and not hasattr(request, "accepted_renderer"):
        try:
            add(rewind().body)
        except RequestDataTooBig, RawPostDataException:
            add(File(rewind()._stream, "body"), request.headers.get("Content-Length"))
    return digests


def hash_of(value: object) -> str:
    text = json.dumps(value, sort_keys=True, default=_content)
    return hashlib.sha256(text.encode()).hexdigest()


def _content(value: object) -> str:
    if isinstance(value, Iterator) or type(value).__repr__ is object.__repr__ and str(value) == repr(value):
        raise TypeError("Its text is an address, which differs in each repetition.")
    if not isinstance(value, File):
        return value.hex() if isinstance(value, bytes) else str(value)
    digest = hashlib.sha256()
    for chunk in value.chunks():
        digest.update(chunk)
    with suppress(OSError):
        value.seek(0)
    return f"{digest.hexdigest()} {value.name}"
