"""python buy.py lamp: orders an item and takes it out of stock, or does neither."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from sqlalchemy import Engine, create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


@contextmanager
def atomic_everywhere(root: Engine, *others: Engine) -> Iterator[list[Session]]:
    """Yields a session for each engine. They commit together at the end, and cannot begin a second transaction."""

    def begin(stack: ExitStack, engine: Engine) -> Session:
        # Prepared rows are not visible yet, so they must not be read again after the commit.
        session = stack.enter_context(Session(engine, autobegin=False, expire_on_commit=False))
        stack.enter_context(session.begin())
        return session

    with ExitStack() as stack:
        sessions = [begin(stack, engine) for engine in (root, *others)]
        context = sessions[0].scalar(select(func.pactum.begin()))
        for session in sessions[1:]:
            sessions[0].scalar(select(func.pactum.include(session.scalar(select(func.pactum.join(context))))))
        yield sessions


class Table(DeclarativeBase):
    pass


class Order(Table):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]


class Item(Table):
    __tablename__ = "items"
    name: Mapped[str] = mapped_column(primary_key=True)
    pieces: Mapped[int]


def buy(name: str) -> None:
    gateway = f"postgresql+psycopg://me:secret@127.0.0.1:{os.environ.get('GATEWAY_PORT', '7602')}"
    with atomic_everywhere(create_engine(f"{gateway}/orders"), create_engine(f"{gateway}/stock")) as (orders, stock):
        orders.add(Order(item=name))
        stock.get_one(Item, name, with_for_update=True).pieces -= 1
    print(f"bought a {name}")


if __name__ == "__main__":
    buy(sys.argv[1])
