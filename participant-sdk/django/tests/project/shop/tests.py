"""Tests as a project has them. They run without a gateway."""

from contextlib import suppress

from django.contrib.auth.models import User
from django.db import DatabaseError, IntegrityError, NotSupportedError, connections, transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase

from pactum_django import atomic, snapshot
from shop.models import names, write


class Cases:
    databases = {"default", "stock"}

    def assert_rows(self, *expected):
        self.assertEqual([names("default"), names("stock")], [set(expected)] * 2)

    def test_blocks(self):
        with atomic("default", "stock", durable=True):
            write("kept")
            with suppress(IntegrityError), transaction.atomic():
                write("inner")
                write("kept", "stock")
        with suppress(KeyError), transaction.atomic():
            with atomic("default", "stock"):
                write("outer")
            raise KeyError
        self.assert_rows("kept")

    def test_snapshots(self):
        write("one")
        with snapshot("default", "stock"):
            with self.assertRaisesRegex(DatabaseError, "read-?only"), transaction.atomic():
                write("no")
            self.assert_rows("one")
        with self.assertRaisesRegex(transaction.TransactionManagementError, "plain reads"), transaction.atomic():
            write("unseen", "default")
            snapshot("default", "stock")(self.fail)()
        self.client.post("/report/200")
        self.assert_rows("one", "1 rows")

    def test_what_cannot_be_prepared(self):
        if connections["default"].vendor != "postgresql":
            return
        notify = "DO $$BEGIN PERFORM pg_notify('jobs', ''); END$$"

        def run(sql):
            with connections["default"].cursor() as cursor:
                cursor.execute(sql)

        write("before")
        for sql in notify, "CREATE TEMPORARY TABLE scratch ()", "DECLARE kept CURSOR WITH HOLD FOR SELECT":
            with self.assertRaisesRegex(NotSupportedError, "cannot PREPARE"), atomic():
                run(sql)
                write("refused")
        with atomic():
            write("alone", "default")
            run(notify)
            names("stock")
        write("alone", "stock")
        with atomic():
            write("undone")
            with suppress(KeyError), transaction.atomic():
                run(notify)
                raise KeyError
        with self.settings(PACTUM_JOB_QUEUE="default"), atomic():
            write("queue")
            run(notify)
        self.assert_rows("before", "alone", "undone", "queue")

    def test_views(self):
        self.client.force_login(User.objects.create_superuser("admin"))
        self.client.post("/admin/shop/row/add/", {"name": "admin"})
        self.client.post("/view/view/200")
        self.client.post("/api/refused/raise")
        self.assert_rows("admin", "view")


class RolledBack(Cases, TestCase):
    def test_hooks_and_queries(self):
        with (
            self.captureOnCommitCallbacks(using="stock") as hooks,
            self.assertNumQueries(3),
            self.assertNumQueries(1, using="stock"),
            atomic("default", "stock"),
        ):
            write("one")
            transaction.on_commit(self.fail, using="stock")
        self.assertEqual(hooks, [self.fail])


class Committed(Cases, TransactionTestCase):
    def test_deferred_constraint(self):
        with self.assertRaises(IntegrityError), atomic("default", "stock"):
            write("orphan", "default", parent_id=-1)
            write("other", "stock")
        self.assert_rows()


class OneDatabase(TestCase):
    def test_the_other_is_not_touched(self):
        with atomic("default", "stock"):
            write("one", "default")
        self.assertEqual(names("default"), {"one"})


class NoDatabase(SimpleTestCase):
    def test_view(self):
        self.assertEqual(self.client.get("/health").status_code, 200)
