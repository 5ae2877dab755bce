"""Tests questions about an outcome when a connect hangs. SQLite stands in for a gateway that answers."""

import asyncio
import threading

import pytest
from pactum_sqlalchemy import commit_together, databases
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

#: A connect hangs for this many seconds, so that a failing test ends.
HANG = 20


@pytest.fixture
def hanging():
    """An engine whose connect must still hang at the end of the test."""
    released, has_ended = threading.Event(), threading.Event()

    def connect():
        released.wait(HANG)
        has_ended.set()
        raise TimeoutError

    yield create_engine("sqlite://", creator=connect, poolclass=NullPool)
    assert not has_ended.is_set(), "outcome() has waited for the connect"
    released.set()


@pytest.fixture
def echoing(monkeypatch):
    """An engine that gives the receipt as the outcome."""
    monkeypatch.setattr(databases, "OUTCOME", text("SELECT :receipt"))
    return create_engine("sqlite://", poolclass=NullPool)


def test_a_hanging_connect_gives_unknown(hanging, monkeypatch):
    monkeypatch.setattr(databases, "OUTCOME_SECONDS", 0.1)
    assert commit_together(sessionmaker(hanging)).outcome("receipt") == "unknown"


def test_the_next_engine_answers_while_a_connect_hangs(hanging, echoing):
    assert commit_together(sessionmaker(hanging, binds={object: echoing})).outcome("committed") == "committed"


def test_a_hanging_connect_is_cancelled_in_asyncio(monkeypatch):
    monkeypatch.setattr(databases, "OUTCOME_SECONDS", 0.1)

    async def ask():
        connecting = asyncio.Future()
        engine = create_async_engine("postgresql+asyncpg://", async_creator=lambda: connecting)
        assert await commit_together(async_sessionmaker(engine)).outcome("receipt") == "unknown"
        assert connecting.cancelled()

    asyncio.run(asyncio.wait_for(ask(), HANG))
