"""See tests/frameworks/README.txt."""

import os
import sys

from everywhere import Everywhere, atomic_everywhere, join_everywhere
from sqlalchemy import create_engine, event, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

NAMES = ["orders", "stock"]
GATEWAY = f"postgresql+psycopg://me:secret@127.0.0.1:{os.environ['GATEWAY_PORT']}"
ENGINES = [create_engine(f"{GATEWAY}/{name}_strict", pool_pre_ping=True) for name in NAMES]
hooks: list[Session] = []


class Table(DeclarativeBase):
    pass


class Note(Table):
    __tablename__ = "notes"
    id: Mapped[int] = mapped_column(primary_key=True)
    n: Mapped[int]


def block(sessions: Everywhere) -> None:
    print("ok", flush=True)
    last = Exception()
    while (line := sys.stdin.readline().strip() or sys.exit()) != "end":
        if line in ("raise", "reraise"):
            raise last if line == "reraise" else Exception("raised")
        try:
            print("ok", run(sessions, *line.split(" ", 2)), flush=True)
        except Exception as error:
            last = error
            print("error", repr(error), flush=True)


def run(sessions: Everywhere, command: str, word: str = "", rest: str = "") -> object:
    db = int(word == "stock")
    match command:
        case "atomic" | "accept":
            with atomic_everywhere(*ENGINES) if command == "atomic" else join_everywhere(word, *ENGINES) as inner:
                block(inner)
            return inner.enlisted
        case "transaction":
            with Session(ENGINES[db]) as session, session.begin():
                block(sessions)
        case "savepoint":
            with sessions[db].begin_nested():
                block(sessions)
        case "write":
            sessions[db].add(Note(n=int(rest)))
        case "outside":
            with Session(ENGINES[db]) as session, session.begin():
                session.add(Note(n=int(rest)))
        case "sql":
            sessions[db].execute(text(rest))
        case "rollback":
            sessions[db].rollback()
        case "hook":
            event.listen(sessions[db], "after_commit", lambda session: hooks.append(session))
        case "hooks":
            count = len(hooks)
            hooks.clear()
            return count
        case "context":
            return sessions.context
        case "include":
            sessions.include(word)
        case _:
            sys.exit(f"unknown command {command}")
    return ""


block(Everywhere())
