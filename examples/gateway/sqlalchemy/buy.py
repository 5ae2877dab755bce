"""python buy.py lamp: orders an item and takes it out of stock, or does neither."""

import os
import sys

from everywhere import atomic_everywhere
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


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
    engines = [create_engine(f"{gateway}/{each}", pool_pre_ping=True) for each in ("orders_strict", "stock_strict")]
    with atomic_everywhere(*engines) as (orders, stock):
        orders.add(Order(item=name))
        stock.get_one(Item, name, with_for_update=True).pieces -= 1
    print(f"bought a {name}")


if __name__ == "__main__":
    buy(sys.argv[1])
