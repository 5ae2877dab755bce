"""Wagtail, allauth, django-tenants, Procrastinate and django-tasks run unchanged beside a second database.

PACTUM is the path of the command. The argument is a folder for logs. Commits are delayed, and some requests fail in
their view or at the commit of either database. The rows must be exactly those of the other requests.
"""

import sys
from pathlib import Path

import requests
from gateway_packages_stage import BAD, DATABASES, GOOD, NAMES, Site
from kit import cleanup, expect, is_empty, say, until

#: Wagtail's migrations create this page.
HOME_PAGE = 2


def entries(kind: str) -> str:
    return f"SELECT name FROM ledger_entry WHERE kind = '{kind}'"


def expect_work_of_signal(site: Site, kind: str) -> None:
    site.expect_rows("stock", entries(kind), GOOD)
    site.expect_rows("stock", f"SELECT count FROM ledger_tally WHERE kind = '{kind}'", [str(len(GOOD))])
    expect(f"the cached counts of {kind}", site.post(f"cached/{kind}").json(), dict(default=len(GOOD), stock=len(GOOD)))


def json_object(site: Site) -> None:
    site.send_all(lambda name: site.post(f"json/default/stock/{name}"), 200)
    site.send_all(lambda name: site.post(f"json/stock/default/{name}"), 200)
    for database in DATABASES:
        site.expect_rows(database, entries("json-default"), GOOD)
        site.expect_rows(database, entries("json-stock"), GOOD)


def allauth(site: Site) -> None:
    def sign_up(name: str) -> requests.Response:
        form = {"username": name, "email": f"{name}@example.com", "password1": "a secret", "password2": "a secret"}
        return site.post("accounts/signup/", data=form)

    site.send_all(sign_up, 302)
    site.expect_rows("orders", "SELECT username FROM auth_user WHERE NOT is_superuser", GOOD)
    site.expect_rows("orders", "SELECT split_part(email, '@', 1) FROM account_emailaddress", GOOD)
    expect_work_of_signal(site, "user")


def wagtail(site: Site) -> None:
    editor = site.post("accounts/login/", data={"login": "editor", "password": "secret"}).cookies
    for name in NAMES:
        site.post(f"admin/pages/add/cms/article/{HOME_PAGE}/", data={"title": "draft", "slug": name}, cookies=editor)
    drafts = "SELECT slug FROM wagtailcore_page WHERE NOT live AND draft_title = 'draft'"
    site.expect_rows("orders", drafts, NAMES)
    pages = dict(row.split("|") for row in site.rows("orders", "SELECT slug, id FROM wagtailcore_page"))

    def publish(name: str) -> requests.Response:
        form = {"title": "final", "slug": name, "action-publish": "yes"}
        return site.post(f"admin/pages/{pages[name]}/edit/", data=form, cookies=editor)

    # Two pages that are saved at once can deadlock in Wagtail's own search index, within one database.
    site.send_all(publish, 302, at_once=1)
    site.expect_rows("orders", drafts, list(BAD))
    site.expect_rows("orders", "SELECT slug FROM wagtailcore_page WHERE live AND title = 'final'", GOOD)
    site.expect_rows("orders", "SELECT content->>'slug' FROM wagtailcore_revision", NAMES + GOOD)
    expect_work_of_signal(site, "page")


def django_tenants(site: Site) -> None:
    site.send_all(lambda name: site.post(name, headers={"Host": "north.test"}), 200)
    site.send_all(lambda name: site.post(name, headers={"Host": "south.test"}), 200)
    for tenant in ("north", "south"):
        its_own = [f"{tenant}|{name}" for name in GOOD]
        for database in DATABASES:
            site.expect_rows(database, f"SELECT kind, name FROM {tenant}.ledger_entry", its_own)
        site.expect_rows("orders", f"SELECT count FROM {tenant}.ledger_tally", [str(len(GOOD))])


def run_jobs(site: Site, queue: str, unfinished: str) -> None:
    """Requests come one by one, so that the worker is free to take each job before its row has committed."""
    site.send_all(lambda name: site.post(f"{queue}/row/{name}"), 200, at_once=1)
    site.send_all(lambda name: site.post(f"{queue}/job/{name}"), 200, at_once=1)
    until(f"all jobs have succeeded (see {site.logs})", lambda: site.rows("orders", unfinished), is_empty)
    # The view writes the entry in stock, and the job copies it to orders.
    for database in DATABASES:
        site.expect_rows(database, entries(f"{queue}-row"), GOOD)
        site.expect_rows(database, entries(f"{queue}-job"), GOOD)


def procrastinate(site: Site) -> None:
    worker = site.start("procrastinate", "django procrastinate worker")
    listeners = "SELECT pid FROM pg_stat_activity WHERE state = 'idle' AND query ~ 'LISTEN.*procrastinate'"
    worker.until("the worker listens", lambda: site.rows("orders", listeners))
    run_jobs(site, "procrastinate", "SELECT id FROM procrastinate_jobs WHERE status <> 'succeeded'")
    # The worker also polls, so a finished job does not show that its NOTIFY has arrived.
    notice = "Received job_inserted notification"
    worker.until("each job has sent one notification", lambda: worker.printed().count(notice) == 2 * len(GOOD))


def django_tasks(site: Site) -> None:
    site.start("django-tasks", "django db_worker --interval 0.1 --no-startup-delay", ready="Starting worker")
    run_jobs(site, "django-tasks", "SELECT id FROM django_tasks_database_dbtaskresult WHERE status <> 'SUCCESSFUL'")


SCENARIOS = {
    "queues": [procrastinate, django_tasks],
    "tenants": [django_tenants],
    "cms": [json_object, allauth, wagtail],
}


def check(logs: Path) -> int:
    answered = 0
    for project, scenarios in SCENARIOS.items():
        with cleanup:
            site = Site(project, logs)
            for scenario in scenarios:
                scenario(site)
                say(f"{scenario.__name__}: all answers and rows are right")
            answered += site.answered
    return answered


if __name__ == "__main__":
    print(check(Path(sys.argv[1])))
