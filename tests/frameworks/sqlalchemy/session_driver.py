"""The variants `session` and `async_session` of driver.py: the application's own session, with `commit_together`.

The package neither repeats work nor has hooks in this form. So this driver does both as an application would: with a
loop, and with SQLAlchemy's after_commit event.
"""

import asyncio
import os
import time
from contextlib import nullcontext, suppress
from functools import cache

import driver
from driver import IS_ASYNC, engines, models, native, new_maker, services, wait, within
from opentelemetry import propagate, trace
from pactum_sqlalchemy import Key, commit_together, declare_global, is_conflict
from sqlalchemy import event, text


@cache
def set_up(timeout=None, name=None, waiting_rule=True):
    maker = new_maker(binds={models[db]: engines[db] for db in models})
    options = {"always_global": True} if os.environ.get("ALWAYS_GLOBAL") == "true" else {}
    return maker, commit_together(maker, timeout=timeout, name=name, waiting_rule=waiting_rule, **options)


Session, pactum = set_up()
without_transactions = engines["stock"].execution_options(isolation_level="AUTOCOMMIT")


def in_both(session):
    return dict.fromkeys(models, session)


class Program(driver.Program):
    def run(self, steps, sessions, result=None):
        if sessions is None:  # a called service
            within(Session.begin(), lambda session: self.run(steps, in_both(session)))
            return result
        return super().run(steps, sessions, result)

    def step(self, step, sessions):
        session, steps = sessions.get("orders"), step.get("steps")
        match step["op"]:
            case "atomic" if session and "key" in step:
                within(session.begin_nested(), lambda _: self.with_key(session, step))
            case "atomic" | "transaction" if session:
                self.nest(session, steps)
            case "atomic" | "transaction" | "once":
                self.repeat(step, step.get("retries", 0))
            case "declared":
                self.repeat(step, 0)
            case "hook":
                self.add_hook(session.sync_session if IS_ASYNC else session, steps)
            case "call":
                caller = None if step["url"].endswith("/run") else session
                wait(services.post(step["url"], json=steps, extensions={"session": caller})).raise_for_status()
            case "stray":
                wait(session.execute(text(step["text"]), bind_arguments={"bind": blocking(without_transactions)}))
            case _:
                super().step(step, sessions)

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
        maker, _ = set_up(step.get("timeout"), step.get("name"), "withoutWaitingRule" not in step)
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


def blocking(engine):
    return engine.sync_engine if IS_ASYNC else engine


driver.serve(pactum, Program)
