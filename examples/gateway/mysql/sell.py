"""Sells a lamp: the order goes to PostgreSQL, and the stock is in MySQL or MariaDB. Both URLs lead to the gateway."""

import sys

from pactum_sqlalchemy import commit_together
from sqlalchemy import MetaData, Table, create_engine
from sqlalchemy.orm import sessionmaker

orders_engine = create_engine(sys.argv[1].replace("postgres:", "postgresql+psycopg:", 1))
stock_engine = create_engine(sys.argv[2].replace("mysql:", "mysql+pymysql:", 1))
orders = Table("orders", MetaData(), autoload_with=orders_engine)
items = Table("items", MetaData(), autoload_with=stock_engine)

Session = sessionmaker(binds={orders: orders_engine, items: stock_engine})
commit_together(Session)

with Session() as session:
    session.execute(orders.insert().values(item="lamp"))
    session.execute(items.update().where(items.c.name == "lamp").values(pieces=items.c.pieces - 1))
    session.commit()
print("bought a lamp")
