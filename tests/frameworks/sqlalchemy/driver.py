"""The driver for SQLAlchemy: a small web service that uses Pactum's SQLAlchemy package.

A test sends it *steps*, which are JSON instructions such as "insert a row". The argument `sync` or `async` chooses
SQLAlchemy's API, and the variable `DBAPI` may name another database library than psycopg or asyncpg.

The code for the steps is written once, as blocking code. With asyncio it runs in a greenlet, and the function `wait`
awaits each asynchronous call.

The package neither repeats work nor has hooks. So this driver does both as an application would: with a loop, and with
SQLAlchemy's after_commit event.
"""

import asyncio
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import cache, partial
from urllib.parse import urlencode

import httpx
import uvicorn
from fastapi import FastAPI
from fastapi.concurrency import run_in_threadpool
from opentelemetry import propagate, trace
from pactum_sqlalchemy import Key, commit_together, declare_global, is_conflict, without_gateway
from pactum_sqlalchemy.asgi import JoinMiddleware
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


@cache
def set_up(timeout=None, name=None, waiting_rule=True, separate_branches=False):
    maker = new_maker(binds={models[db]: engines[db] for db in models})
    options = {"always_global": True} if os.environ.get("ALWAYS_GLOBAL") == "true" else {}
    options |= {"separate_branches": True} if separate_branches else {}
    return maker, commit_together(maker, timeout=timeout, name=name, waiting_rule=waiting_rule, **options)


Session, pactum = set_up()
without_transactions = engines["stock"].execution_options(isolation_level="AUTOCOMMIT")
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


def blocking(engine):
    return engine.sync_engine if IS_ASYNC else engine


def in_both(session):
    return dict.fromkeys(models, session)


def describe(error):
    return f"{type(error).__name__}: {error} {describe(error.__cause__)}" if error else ""


class Program:
    def __init__(self):
        self.notes, self.tasks = [], []

    def run(self, steps, sessions, result=None):
        """Runs the steps, and returns `result`. `sessions` has the open session for each database."""
        for step in steps:
            self.step(step, sessions)
        return result

    def step(self, step, sessions):
        db, steps = step.get("db"), step.get("steps")

        session = sessions.get(db or "orders")

        match step["op"]:
            case "atomic" if session and "key" in step:
                within(session.begin_nested(), lambda _: self.with_key(session, step))
            case "atomic" | "transaction" if session:
                self.nest(session, steps)
            case "atomic" | "transaction" | "once" | "declared":
                self.repeat(step, step.get("retries", 0))
            case "stray":
                wait(session.execute(text(step["text"]), bind_arguments={"bind": blocking(without_transactions)}))
            case "plain":
                within(new_maker(engines[db]).begin(), lambda own: self.run(steps, {db: own}))
            case "helper":
                options = {"postgresql_readonly": True} if "readOnly" in step else {}
                within(Session(), lambda own: self.helper(own, step, options))
            case "together":
                self.together([native(self.step, each, sessions) for each in steps * step.get("n", 1)])
            case "write":
                session.add(models[db](n=step["n"]))
            case "sql":
                wait(session.execute(text(step["text"]), bind_arguments={"mapper": models[db]}))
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
                self.add_hook(session.sync_session if IS_ASYNC else session, steps)
            case "visit":
                wait(visitor.get(step["url"]))
            case "call":
                caller = {"session": None if step["url"].endswith("/run") else session}
                wait(
                    services.post(step["url"], json=steps, extensions=caller, follow_redirects=True)
                ).raise_for_status()
            case "outcome":
                self.notes.append(wait(pactum.outcome(step["text"])))
            case "repeat":
                self.run(steps * step["n"], sessions)
            case "by_hand":
                self.by_hand(steps)

            # The steps below are specific to SQLAlchemy. Only test_sqlalchemy.py uses them.
            case "connection_method":
                wait(getattr(wait(session.connection({"mapper": models[db]})), step["name"])())
            case "listen":
                target = session.sync_session if IS_ASYNC else session
                event.listen(target, step["name"], lambda _: self.run(steps, sessions))
            case "spawn":
                self.tasks.append(asyncio.create_task(greenlet_spawn(self.run, steps, sessions)))
            case "cancel":
                self.tasks[-1].cancel()
            case "gather":
                wait(asyncio.gather(*self.tasks, return_exceptions=True))
            case unknown:
                raise ValueError(f"unknown step {unknown}")

    def helper(self, session, step, options):
        wait(session.connection({"mapper": models[step["db"]]}, options))
        self.run(step["steps"], in_both(session))
        wait(session.commit())

    def together(self, tasks):
        if IS_ASYNC:
            results = wait(asyncio.gather(*(task() for task in tasks), return_exceptions=True))
        else:
            with ThreadPoolExecutor(len(tasks)) as threads:
                results = [future.exception() for future in [threads.submit(task) for task in tasks]]
        for error in filter(None, results):
            raise error

    def nest(self, session, steps):
        hooks = list(session.info.get("hooks", []))
        try:
            within(session.begin_nested(), lambda _: self.run(steps, in_both(session)))
        except Exception:
            session.info["hooks"] = hooks
            raise

    def add_hook(self, session, steps):
        def hook(_):
            if hook in session.info["hooks"] and not session.in_nested_transaction():
                with suppress(RuntimeError):
                    self.run(steps, {})

        session.info.setdefault("hooks", []).append(hook)
        event.listen(session, "after_commit", hook)

    def repeat(self, step, retries):
        maker, _ = set_up(
            step.get("timeout"), step.get("name"), "withoutWaitingRule" not in step, "separateBranches" in step
        )
        span = trace.get_current_span(propagate.extract(step))
        try:
            with trace.use_span(span) if "traceparent" in step else nullcontext():
                return within(maker(), lambda session: self.commit(session, step))
        except Exception as error:
            if not (retries and is_conflict(error)):
                raise
        wait((asyncio if IS_ASYNC else time).sleep(0.02))
        self.repeat(step, retries - 1)

    def commit(self, session, step):
        mode = {"isolation_level": step["isolation"].upper()} if "isolation" in step else {}
        mode |= {"postgresql_readonly": True} if "readOnly" in step else {}
        if mode:
            for db, model in models.items():
                engine = engines[db].execution_options(**mode)
                (session.sync_session if IS_ASYNC else session).bind_mapper(model, blocking(engine))
        if step["op"] == "declared":
            declare_global(session)
        if "key" in step:
            return self.with_key(session, step)
        self.run(step["steps"], in_both(session))
        wait(session.commit())

    def with_key(self, session, step):
        work = native(self.run, step["steps"], in_both(session), step["text"])
        self.notes.append(wait(pactum.once(session, Key("test", step["key"], step["request"]), work)))

    def by_hand(self, steps):
        sessions = {db: new_maker(engine)() for db, engine in engines.items()}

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


def serve():
    app = FastAPI()
    app.add_middleware(JoinMiddleware, pactum=pactum, prefix="/join")
    offload = greenlet_spawn if IS_ASYNC else run_in_threadpool

    @app.post("/run")
    async def run(steps: list[dict]):
        program = Program()
        try:
            await offload(program.run, steps, {})
        except Exception as error:
            return {"notes": program.notes, "error": describe(error), "receipt": getattr(error, "receipt", None)}
        return {"notes": program.notes}

    @app.post("/join")
    async def join(steps: list[dict]):
        await offload(within, Session.begin(), lambda session: Program().run(steps, in_both(session)))
        return {}

    uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="warning")


if __name__ == "__main__":
    serve()
