"""Tests that a function decorated with `atomic` refuses an ORM object that belongs to another open session.

Such an argument can come from a FastAPI dependency, for example.
"""

import asyncio

import pytest
from pactum_sqlalchemy import Pactum, Refused
from pactum_sqlalchemy.asyncio import AsyncPactum
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)


def test_an_object_is_refused_until_its_session_is_closed():
    engine = create_engine("postgresql+psycopg://")
    maker, user = sessionmaker(engine), User(id=7)
    route = Pactum(maker).atomic()(lambda *others, user: user.id)
    with maker() as session:
        session.add(user)
        with pytest.raises(Refused, match="the User belongs to a session"):
            route(user=user)
    assert route(None, "text", User, engine, user=user) == 7


def test_an_object_of_an_async_session_is_refused():
    maker, user = async_sessionmaker(create_async_engine("postgresql+asyncpg://")), User(id=7)
    session = maker()
    session.add(user)

    @AsyncPactum(maker).atomic()
    async def route(user):
        return user.id

    with pytest.raises(Refused, match="the User belongs to a session"):
        asyncio.run(route(user))
