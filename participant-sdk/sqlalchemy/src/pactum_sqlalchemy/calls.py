"""The caller's side of a call to another service, for any transport."""

from collections.abc import Mapping

from .errors import Aborted
from .traces import current_traceparent
from .transactions import Transaction


class Call:
    """Wraps one request to a service. Send `headers` with the request, and pass the response to `accept`."""

    def __init__(self, transaction: Transaction | None) -> None:
        self._transaction: Transaction | None = None
        self._has_response, self.headers = False, dict[str, str]()
        if not transaction:
            return
        transaction.check()
        # In tests without a gateway, there is no context to pass on.
        if transaction.may_bypass and not transaction.context:
            binds = transaction.databases.binds()
            if transaction.places - {"gateway"} or not binds or transaction.bypasses(binds[0]):
                return

        self._transaction = transaction
        if transaction.context is None:
            transaction.branch(transaction.databases.first())
        self.headers["pactum-context"] = str(transaction.context)
        if traceparent := current_traceparent() or transaction.traceparent:
            self.headers["traceparent"] = traceparent
        transaction.operations.append(self)

    def __enter__(self) -> Call:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if not self._transaction:
            return
        self._transaction.note_work(None)
        self._transaction.operations.remove(self)
        if not (error_type or self._has_response):
            self._transaction.refuse("pass the service's response to call.accept()")

    def accept(self, status: int, headers: Mapping[str, str]) -> None:
        """Adds the work that the service's response reports to the transaction, or raises `Aborted`."""
        transaction, self._has_response = self._transaction, True
        if not transaction:
            return
        transaction.note_work(None)
        headers = {name.lower(): value for name, value in headers.items()}

        if (reason := headers.get("pactum-aborted")) is not None:
            transaction.service_abort = transaction.service_abort or reason
            is_conflict = reason.partition(";")[0].strip() == "conflict"
            raise transaction.doom(Aborted(f"a service has aborted the transaction: {reason}", is_conflict))

        if enlisted := headers.get("pactum-enlisted"):
            transaction.enlisted.append(enlisted)
        elif status < 400:
            raise transaction.doom(Aborted(f"a service has answered {status} without joining the transaction"))
        transaction.check()
