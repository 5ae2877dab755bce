"""Finds the statements in a text that end a transaction. It reads strings, names and comments as PostgreSQL does."""

import re
from collections.abc import Iterator

#: Most texts have none of these words, and need not be read.
_MAY_END = re.compile(r"\b(?:commit|end|prepare|rollback|abort)\b", re.IGNORECASE)

_LETTER = r"(?:[a-zA-Z_]|[^\x00-\x7f])"
_ESCAPED_PART = r"'(?:[^'\\]|\\.|'')*(?:'|\\?\Z)"
#: A string goes on, with its escapes, if another one follows it on a later line.
_ESCAPED = rf"{_ESCAPED_PART}(?:[ \t\f\v]*(?:--[^\n\r]*)?[\n\r](?:\s|--[^\n\r]*[\n\r])*{_ESCAPED_PART})*"
_STANDARD = r"'[^']*'?"
_COMMENT_MARK = re.compile(r"/\*|\*/")


def _token(string: str) -> re.Pattern[str]:
    quoted = rf"""[eE]{_ESCAPED}|[bBxX]{_STANDARD}|{string}|"[^"]*"?"""
    dollar_quoted = rf"(\$(?:{_LETTER}(?:{_LETTER}|\d)*)?\$).*?(?:\1|\Z)"
    word = rf"{_LETTER}(?:{_LETTER}|[\d$])*"
    return re.compile(rf"--[^\n\r]*|/\*|{quoted}|{dollar_quoted}|{word}|\S", re.ASCII | re.DOTALL)


#: For each value of `standard_conforming_strings`.
_TOKEN = {True: _token(_STANDARD), False: _token(_ESCAPED)}


def ending(text: str, *, has_standard_strings: bool) -> str | None:
    """Names the statement by which this text would end the transaction, if it has one."""
    if not _MAY_END.search(text):
        return None
    is_in_body = False
    for statement in _statements(text, _TOKEN[has_standard_strings]):
        match statement:
            case ["end"] if is_in_body:
                is_in_body = False
            case ["commit" | "end", *_]:
                return "COMMIT"
            case ["prepare", "transaction", name, *_] if name not in ("as", "("):
                return "PREPARE TRANSACTION"
            case ["rollback" | "abort", *rest] if "to" not in rest:
                return "ROLLBACK"
            case ["create", "function" | "procedure", *_] | ["create", "or", "replace", "function" | "procedure", *_]:
                is_in_body = _opens_body(statement)
    return None


def _opens_body(statement: list[str]) -> bool:
    """Whether a function's `BEGIN ATOMIC` is still open at the semicolon. Its `END` is no commit."""
    depth = 0
    for place, token in enumerate(statement):
        depth += (token == "(") - (token == ")")
        if depth == 0 and statement[place : place + 2] == ["begin", "atomic"]:
            return statement[place + 2 :] != ["end"]
    return False


def _statements(text: str, token: re.Pattern[str]) -> Iterator[list[str]]:
    """The tokens between the semicolons, in lower case."""
    statement: list[str] = []
    place = 0
    while match := token.search(text, place):
        place = match.end()
        if match[0] == "/*":
            place = _end_of_comment(text, place)
        elif match[0] == ";":
            if statement:
                yield statement
            statement = []
        elif not match[0].startswith("--"):
            statement.append(match[0].lower())
    if statement:
        yield statement


def _end_of_comment(text: str, place: int) -> int:
    """Comments nest."""
    depth = 1
    for mark in _COMMENT_MARK.finditer(text, place):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)
