"""Connections to coordinators."""

import contextlib
import random
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol, cast
from urllib.parse import SplitResult, urlsplit

import grpc

from .errors import Refused
from .v1.snapshots_pb2 import TakeSnapshotRequest, TakeSnapshotResponse

#: The shortest time for which an interruption is bridged.
PATIENCE_MIN = 2.0

_OPTIONS = [
    # Otherwise a new channel shares the pause of an earlier one, and fails although the coordinator is back.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    # Without these, an answer may take 1 min, and the pings on a quiet connection end after two.
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]

#: Errors which say that the request will never be carried out.
_FINAL = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.NOT_FOUND,
    grpc.StatusCode.PERMISSION_DENIED,
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.FAILED_PRECONDITION,
    grpc.StatusCode.UNIMPLEMENTED,
}


class CallFailed(Exception):
    """A call got an error, or no answer. If it is `final`, a repetition would get the same error."""

    def __init__(self, problem: str, *, final: bool = False) -> None:
        super().__init__(problem)
        self.final = final


class LogDown(CallFailed):
    """The decision log has been away for the patience, so the caller should not wait. The call had no effect."""


def _is_log_down(error: grpc.RpcError) -> bool:
    """Whether its details have the reason LOG_UNAVAILABLE, as the first field of an ErrorInfo, and no RetryInfo."""
    trailers: Any = error.trailing_metadata() or ()
    details = dict(trailers).get("grpc-status-details-bin", b"")
    return b"\n\x0fLOG_UNAVAILABLE" in details and b"/google.rpc.RetryInfo" not in details


def describe(error: grpc.RpcError) -> str:
    """The error of a call, in words."""
    problem = f"{error.code().name}: {error.details()}"
    if error.code() == grpc.StatusCode.UNIMPLEMENTED:
        problem += " (this may be the operators' port: services use the address of `listen`, by default port 7600)"
    return problem


def short(text: object, bytes_max: int = 500) -> str:
    """A text for a coordinator, which takes 512 bytes."""
    return str(text).encode(errors="replace")[:bytes_max].decode(errors="ignore")


def jitter(pause: float) -> float:
    """Between half of the pause and all of it. It leaves the service's own sequence of random numbers alone."""
    return pause * random.SystemRandom().uniform(0.5, 1)


@dataclass(frozen=True)
class Tls:
    """Files for connections with TLS, in the PEM format. They are read again for each connection."""

    #: The certificate authority of the coordinators. Without it, those that gRPC trusts.
    ca: str | Path | None = None
    #: This service's certificate, and its key.
    certificate: str | Path | None = None
    key: str | Path | None = None

    def __post_init__(self) -> None:
        if (self.certificate is None) != (self.key is None):
            raise Refused("Tls needs both the certificate and its key, or neither")


def _read(file: str | Path) -> bytes:
    """Reads a file that may be replaced at this moment."""
    try:
        content = Path(file).read_bytes()
    except OSError as error:
        raise CallFailed(str(error)) from None
    if not content.strip():
        raise CallFailed(f"{file} is empty")  # gRPC would end the process.
    return content


class Message(Protocol):
    """A message of protobuf."""

    def SerializeToString(self) -> bytes: ...


def _split(address: str) -> tuple[SplitResult, int | None]:
    """The error does not repeat the address, because it may have a password."""
    with contextlib.suppress(ValueError):
        parts = urlsplit(address)
        if parts.scheme in ("http", "https") and parts.hostname and not parts.path.strip("/") and "@" not in address:
            return parts, parts.port
    raise Refused("this is no address of a coordinator: use http://host:port or https://host:port")


class Target:
    """The address of a coordinator, and how to connect to it."""

    def __init__(self, address: str, tls: Tls | None, token_file: str | Path | None) -> None:
        parts, port = _split(address)
        self._secure = parts.scheme == "https"
        self.host = parts.netloc if port else f"{parts.netloc}:7600"
        self.address = f"{parts.scheme}://{parts.netloc}"
        if tls is not None and not self._secure:
            raise Refused(f"{self.address} would be reached without TLS: write https://, or leave out tls=")
        self._tls, self._token_file = tls, token_file
        #: The channel for calls, and its rpcs that were used.
        self._open: tuple[grpc.Channel, dict[str, Any]] | None = None
        #: For how many seconds an interruption is bridged. 0 until it is told.
        self.patience = 0.0
        # gRPC would ask the proxy for this machine, too.
        proxy = parts.hostname not in ("localhost", "127.0.0.1", "::1")
        self._options = [*_OPTIONS, ("grpc.enable_http_proxy", int(proxy))]

    def sibling(self, host: str) -> Target:
        """Another coordinator of the same cluster."""
        return Target(f"{'https' if self._secure else 'http'}://{host}", self._tls, self._token_file)

    def connect(self) -> grpc.Channel:
        """Opens a new channel."""
        if not self._secure:
            return grpc.insecure_channel(self.host, self._options)
        tls = self._tls or Tls()
        files = (tls.ca, tls.key, tls.certificate)
        ca, key, certificate = (_read(file) if file else None for file in files)
        return grpc.secure_channel(self.host, grpc.ssl_channel_credentials(ca, key, certificate), self._options)

    def close(self) -> None:
        """Closes the channel for calls. Those that run fail, and a later one opens another."""
        opened, self._open = self._open, None
        if opened is not None:
            opened[0].close()

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        if self._token_file is None:
            return ()
        return (("authorization", f"Bearer {_read(self._token_file).decode().strip()}"),)

    def call[A: Message](
        self, rpc: str, request: Message, answer: type[A], timeout: float, service: str = "TransactionsService"
    ) -> A:
        """Calls a unary rpc. Raises `CallFailed`."""
        try:
            channel, methods = self._open = self._open or (self.connect(), {})
            if rpc not in methods:
                path, read = f"/pactum.v1.{service}/{rpc}", cast(Any, answer).FromString
                methods[rpc] = channel.unary_unary(path, type(request).SerializeToString, read)
            if rpc == "Pipeline":
                response, call = methods[rpc].with_call(request, timeout=timeout, metadata=self._metadata())
                self._learn_patience(call)
                return cast(A, response)
            return cast(A, methods[rpc](request, timeout=timeout, metadata=self._metadata()))
        except grpc.RpcError as error:
            raise self.failure(error) from None
        except ValueError as error:  # Another thread has closed the channel.
            raise CallFailed(f"{self.address}: {type(error).__name__}: the call was not sent") from None

    def _learn_patience(self, call: Any) -> None:
        if (told := dict(call.initial_metadata() or ()).get("pactum-patience", "")).isdecimal():
            self.patience = max(PATIENCE_MIN, int(told) / 1000)

    def failure(self, error: grpc.RpcError) -> CallFailed:
        """Notes the error of a call, and returns what to raise."""
        if _is_log_down(error):
            return LogDown(f"{self.address}: {error.details()}")

        code = error.code()
        if code in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNAUTHENTICATED):
            # The next call connects anew, with the files as they are then.
            self._open = None
        return CallFailed(f"{self.address}: {describe(error)}", final=code in _FINAL)

    def take_snapshot(self, requests: Iterator[TakeSnapshotRequest], timeout: float) -> Any:
        """Opens the stream of the SnapshotsService, without waiting."""
        channel, _ = self._open = self._open or (self.connect(), {})
        path = "/pactum.v1.SnapshotsService/TakeSnapshot"
        try:
            method = channel.stream_stream(path, TakeSnapshotRequest.SerializeToString, TakeSnapshotResponse.FromString)
            return method(requests, timeout=timeout, metadata=self._metadata())
        except ValueError as error:  # Another thread has closed the channel.
            raise CallFailed(f"{self.address}: {type(error).__name__}: the call was not sent") from None

    def attach[Q: Message, A: Message](
        self, channel: grpc.Channel, requests: Iterator[Q], answer: type[A]
    ) -> Iterator[A]:
        """Opens the stream of the ParticipantsService."""
        method: Any = channel.stream_stream(
            "/pactum.v1.ParticipantsService/Attach",
            lambda request: request.SerializeToString(),
            cast(Any, answer).FromString,
        )
        call = method(requests, metadata=self._metadata())
        self._learn_patience(call)
        return cast(Iterator[A], call)
