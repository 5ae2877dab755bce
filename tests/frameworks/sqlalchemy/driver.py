"""The driver for SQLAlchemy: a small web service that uses Pactum's SQLAlchemy package.

A test sends it *steps*, which are JSON instructions such as "insert a row". The argument `sync` or `async` chooses
SQLAlchemy's API, and the variable `DBAPI` may name another database library than psycopg or asyncpg.

The code for the steps is written once, as blocking code. With asyncio it runs in a greenlet, and the function `wait`
awaits each asynchronous call.
"""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from urllib.parse import urlencode

import httpx
import uvicorn
from fastapi import FastAPI
from fastapi.concurrency import run_in_threadpool
from pactum_sqlalchemy import Key, Pactum, without_gateway
from pactum_sqlalchemy.asgi import JoinMiddleware
from pactum_sqlalchemy.asyncio import AsyncPactum
from pactum_sqlalchemy.httpx import AsyncTransport, Transport
from sqlalchemy import Column, Integer, create_engine, event, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import declarative_base, sessionmaker
from sqlalchemy.util import await_only, greenlet_spawn

IS_ASYNC = sys.argv[1].startswith("async")
DBAPI = os.environ.get("DBAPI", "asyncpg" if IS_ASYNC else "psycopg")
URL = f"postgresql+{DBAPI}://me:secret@127.0.0.1:{os.environ['GATEWAY_PORT']}/"
MYSQL_DBAPI = os.environ.get("MYSQL_DBAPI", "aiomysql" if IS_ASYNC else "pymysql")
without_gateway("WITHOUT_GATEWAY" in os.environ)


def url_of(database):
    if not (port := os.environ.get(f"MYSQL_PORT_{database}")):
        return URL + database
    tls = f"?ssl_ca={os.environ['CERTIFICATE']}" if "MYSQL_TLS" in os.environ else ""
    return f"mysql+{MYSQL_DBAPI}://me:secret@127.0.0.1:{port}/{database}{tls}"


def new_model():
    class Note(declarative_base()):
        __tablename__ = "notes"
        id = Column(Integer, primary_key=True)
        n = Column(Integer)

    return Note


new_engine, new_maker = (create_async_engine, async_sessionmaker) if IS_ASYNC else (create_engine, sessionmaker)
pools = [pool.split(":") for pool in os.environ["POOLS"].split()]
engines = {db: new_engine(url_of(database), pool_size=int(size), max_overflow=0) for db, database, size in pools}
models = {db: new_model() for db in engines}
if os.environ.get("BINDS"):
    makers = dict.fromkeys(models, new_maker(binds={models[db]: engines[db] for db in models}))
else:
    makers = {db: new_maker(engines[db]) for db in models}

pactum = (AsyncPactum if IS_ASYNC else Pactum)(*makers.values())
new_client = partial(httpx.AsyncClient if IS_ASYNC else httpx.Client, timeout=120, trust_env=False)
visitor, services = new_client(), new_client(transport=AsyncTransport() if IS_ASYNC else Transport())


def wait(result):
    return await_only(result) if IS_ASYNC else result


def native(function, *arguments):
    """Binds the arguments to a blocking function, for use as a callback of Pactum's package.

    With asyncio, the result is a coroutine function, because `AsyncPactum` needs one.
    """
    return partial(greenlet_spawn, function, *arguments) if IS_ASYNC else partial(function, *arguments)


def within(manager, function):
    async def enter():
        async with manager as entered:
            await greenlet_spawn(function, entered)

    if IS_ASYNC:
        return wait(enter())
    with manager as entered:
        function(entered)


def describe(error):
    return f"{type(error).__name__}: {error} {describe(error.__cause__)}" if error else ""


class Program:
    def __init__(self):
        self.notes, self.tasks, self.kept = [], [], {}

    def run(self, steps, sessions, result=None):
        """Runs the steps, and returns `result`.

        Inside a Pactum transaction, `sessions` is None. Outside of one, it maps the names of databases to plain
        SQLAlchemy sessions.
        """
        for step in steps:
            self.step(step, sessions)
        return result

    def step(self, step, sessions):
        db, steps = step.get("db"), step.get("steps")

        def session():
            return pactum.session(makers[db]) if sessions is None else sessions[db]

        match step["op"]:
            case "atomic":
                self.atomic(step)
            case "once":
                self.atomic(step | {"retries": 0})
            case "stray":
                within(engines[db].begin(), lambda connection: wait(connection.execute(text(step["text"]))))
            case "transaction" if sessions is None:
                within(session().begin_nested(), lambda _: self.run(steps, None))
            case "transaction" | "own_session":
                within(makers[db].begin(), lambda own: self.run(steps, {db: own}))
            case "plain":
                within(new_maker(engines[db]).begin(), lambda own: self.run(steps, {db: own}))
            case "together":
                self.together([native(self.step, each, sessions) for each in steps * step.get("n", 1)])
            case "write":
                session().add(models[db](n=step["n"]))
            case "sql":
                wait(session().execute(text(step["text"]), bind_arguments={"mapper": models[db]}))
            case "note":
                self.notes.append(step["text"])
            case "raise":
                raise RuntimeError("raised")
            case "try":
                try:
                    self.run(steps, sessions)
                except Exception as error:
                    self.notes.append(f"caught {describe(error)}")
            case "hook":
                pactum.on_commit(native(self.run, steps, {}))
            case "visit":
                wait(visitor.get(step["url"]))
            case "call":
                wait(services.post(step["url"], json=steps, follow_redirects=True)).raise_for_status()
            case "outcome":
                self.notes.append(wait(pactum.outcome(step["text"])))
            case "repeat":
                self.run(steps * step["n"], sessions)
            case "by_hand":
                self.by_hand(steps)

            # The steps below are specific to SQLAlchemy. Only test_sqlalchemy.py uses them.
            case "method":
                wait(getattr(session(), step["name"])())
            case "connection_method":
                wait(getattr(wait(session().connection()), step["name"])())
            case "listen":
                target = session().sync_session if IS_ASYNC else session()
                event.listen(target, step["name"], lambda _: self.run(steps, None))
            case "add_kept":
                session().add(self.kept.setdefault(db, models[db](n=step["n"])))
            case "increment_kept":
                within(session().begin_nested(), lambda _: setattr(self.kept[db], "n", self.kept[db].n + 1))
            case "change_kept":
                self.kept[db].n = step["n"]
            case "return_computed":
                self.notes.append(wait(pactum.run(native(self.compute, db))).n)
            case "delete_kept":
                wait(session().delete(self.kept[db]))
            case "spawn":
                self.tasks.append(asyncio.create_task(greenlet_spawn(self.run, steps, sessions)))
            case "cancel":
                self.tasks[-1].cancel()
            case "gather":
                wait(asyncio.gather(*self.tasks))
            case unknown:
                raise ValueError(f"unknown step {unknown}")

    def together(self, tasks):
        if IS_ASYNC:
            results = wait(asyncio.gather(*(task() for task in tasks), return_exceptions=True))
        else:
            with ThreadPoolExecutor(len(tasks)) as threads:
                results = [future.exception() for future in [threads.submit(task) for task in tasks]]
        for error in filter(None, results):
            raise error

    def atomic(self, step):
        options = {name: step[name] for name in ("timeout", "name", "retries", "traceparent") if name in step}
        if "isolation" in step:
            options["isolation"] = step["isolation"].upper()
        options |= {"read_only": "readOnly" in step, "waiting_rule": "withoutWaitingRule" not in step}
        key = Key("test", step["key"], step["request"], timedelta(hours=1)) if "key" in step else None

        result = wait(pactum.run(native(self.run, step["steps"], None, step.get("text")), key=key, **options))
        if key:
            self.notes.append(result)

    def compute(self, db):
        row = wait(pactum.session(makers[db]).merge(self.kept[db]))
        row.n = models[db].n + 1
        return row

    def by_hand(self, steps):
        sessions = {db: maker() for db, maker in makers.items()}

        def ask(db, function, argument):
            return wait(sessions[db].scalar(text(f"SELECT pactum.{function}(:argument)"), {"argument": argument}))

        context = ask("orders", "enter", "")
        self.step(steps[0], sessions)
        ask("stock", "enter", urlencode({"context": context}))
        self.step(steps[1], sessions)

        branches = ""
        for db in "stock", "orders":
            branches = ask(db, "finish", branches)
            wait(sessions[db].commit())
            wait(sessions[db].close())


def serve(pactum, new_program):
    app = FastAPI()
    app.add_middleware(JoinMiddleware, pactum=pactum, prefix="/join")
    offload = greenlet_spawn if IS_ASYNC else run_in_threadpool

    @app.post("/run")
    async def run(steps: list[dict]):
        program = new_program()
        try:
            await offload(program.run, steps, {})
        except Exception as error:
            return {"notes": program.notes, "error": describe(error), "receipt": getattr(error, "receipt", None)}
        return {"notes": program.notes}

    @app.post("/join")
    async def join(steps: list[dict]):
        return await offload(new_program().run, steps, None, {})

    def route(steps: list[dict]):
        return new_program().run(steps, None, {})

    async def async_route(steps: list[dict]):
        return await greenlet_spawn(route, steps)

    app.post("/decorated")(pactum.atomic()(async_route if IS_ASYNC else route))
    uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="warning")


if __name__ == "__main__":
    serve(pactum, Program)
