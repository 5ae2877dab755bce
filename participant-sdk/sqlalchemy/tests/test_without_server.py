"""Tests of the SQLAlchemy package that need no database server, because their transactions send no statement."""

import pytest
from opentelemetry import trace
from pactum_sqlalchemy import Pactum, Refused, commit_together
from pactum_sqlalchemy.asyncio import AsyncPactum
from pactum_sqlalchemy.traces import current_traceparent
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import sessionmaker


def test_a_function_that_returns_before_its_work_is_refused():
    def generator():
        yield

    pactum = commit_together(sessionmaker())
    with pytest.raises(Refused, match="cannot yield"):
        pactum.join("any", generator, {})


def test_a_program_with_blocks_is_told_the_step():
    for kind in Pactum, AsyncPactum:
        with pytest.raises(Refused, match="commit_together"):
            kind(sessionmaker(), sessionmaker(), independent=[])
    for name in "atomic", "run", "session", "on_commit":
        with pytest.raises(AttributeError, match="commit its sessions yourself"):
            getattr(commit_together(sessionmaker()), name)


def test_a_sessionmaker_of_async_sessions_is_told_the_cure():
    with pytest.raises(TypeError, match="with async_sessionmaker"):
        commit_together(sessionmaker(class_=AsyncSession))


def test_the_current_span_is_the_parent():
    assert current_traceparent() is None
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(1, 2, False, trace.TraceFlags(1)))):
        assert current_traceparent() == f"00-{1:032}-{2:016}-01"
