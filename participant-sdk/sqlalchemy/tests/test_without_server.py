"""Tests of the SQLAlchemy package that need no database server, because their transactions send no statement."""

import asyncio

import pytest
from opentelemetry import trace
from pactum_sqlalchemy import Pactum, Refused, commit_together
from pactum_sqlalchemy.asyncio import AsyncPactum
from pactum_sqlalchemy.traces import current_traceparent
from sqlalchemy import create_engine, event, select
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker


def never_connect():
    pytest.fail("the block has tried to connect")


def async_maker(**options):
    return async_sessionmaker(create_async_engine("postgresql+asyncpg://", creator=never_connect), **options)


def dependency():
    yield


async def async_dependency():
    yield


@pytest.mark.parametrize("function", [dependency, async_dependency])
def test_a_dependency_cannot_be_a_block(function):
    for pactum in Pactum(sessionmaker()), AsyncPactum(async_maker()):
        with pytest.raises(Refused, match="decorate the route"):
            pactum.atomic()(function)


def test_a_coroutine_function_needs_async_pactum():
    with pytest.raises(Refused, match="AsyncPactum"):
        Pactum(sessionmaker()).atomic()(asyncio.sleep)


def test_a_sessionmaker_of_async_sessions_is_told_the_cure():
    with pytest.raises(TypeError, match="with async_sessionmaker"):
        commit_together(sessionmaker(class_=AsyncSession))


def test_sqlite_is_refused():
    maker = sessionmaker()
    pactum = Pactum(maker)
    maker.configure(bind=create_engine("sqlite://"))
    with pytest.raises(Refused, match="pysqlite"):
        pactum.run(lambda: pactum.session(maker).scalar(select(1)))


def test_the_listeners_and_settings_of_a_sessionmaker_apply():
    blocking, seen = sessionmaker(info={"shop": 3}), []
    for name in "before_commit", "after_commit":
        event.listen(blocking, name, lambda session, name=name: seen.append((name, session.info["shop"])))
    maker = async_maker(sync_session_class=blocking)
    pactum, async_pactum = Pactum(blocking), AsyncPactum(maker)

    @async_pactum.atomic()
    async def dialect():
        async with async_pactum.session(maker) as session, session.begin():
            return session.get_bind().dialect.name

    pactum.run(lambda: pactum.session(blocking))
    assert asyncio.run(dialect()) == "postgresql"
    assert seen == [("before_commit", 3), ("after_commit", 3)] * 2


def test_the_current_span_is_the_parent():
    assert current_traceparent() is None
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(1, 2, False, trace.TraceFlags(1)))):
        assert current_traceparent() == f"00-{1:032}-{2:016}-01"
