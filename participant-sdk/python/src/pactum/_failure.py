"""Why work cannot be committed."""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Failure:
    #: Pactum's own words, which may go into the headers of a response.
    summary: str
    #: Whether a repetition can avoid it.
    is_conflict: bool = False
    #: The text of an exception, which may quote the service's data.
    details: str = ""

    @classmethod
    def of(cls, what: str, error: BaseException) -> Failure:
        return cls(f"{what} failed with {type(error).__name__}", is_conflict(error), str(error))

    @property
    def problem(self) -> str:
        return f"{self.summary}: {self.details}" if self.details else self.summary

    def within(self, database: str) -> Failure:
        return replace(self, summary=f"{database}: {self.summary}")


def is_conflict(error: object, depth: int = 8) -> bool:
    """Whether a repetition can avoid this error, or one that it wraps."""
    if getattr(error, "sqlstate", None) in ("55P03", "40P01", "40001") or getattr(error, "can_retry", False):
        return True
    if depth == 0 or not isinstance(error, BaseException):
        return False
    members = getattr(error, "exceptions", ())  # Those of an ExceptionGroup.
    wrapped = (error.__cause__ or error.__context__, *(members if isinstance(members, tuple) else ()))
    return any(is_conflict(inner, depth - 1) for inner in wrapped)
