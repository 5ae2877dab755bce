"""Tests Pactum transactions that begin with a read-only query, and then write to the same or another database."""

import pytest
from django.db import connections, transaction
from kit import side_by_side
from shop.models import names, write
from support import sql

from pactum_django import atomic

TIMES = 12


def run_in_threads(work):
    def run(number):
        try:
            work(number)
        finally:
            connections.close_all()

    side_by_side(4, run, range(TIMES))


@pytest.mark.parametrize("named", [[], ["default", "stock"]])
def test_a_write_follows_a_reader_and_a_lock_elsewhere(stalls, named):
    @atomic(*named)
    def count(_):
        with transaction.atomic():
            sql("default", "SET LOCAL transaction_read_only = on")
            names("default")
        sql("stock", "UPDATE shop_row SET name = name")
        write(str(len(names("default"))), "default")

    write("lock", "stock")
    with stalls.delayed(orders=0.02):
        run_in_threads(count)
    assert len(names("default")) == TIMES


@pytest.mark.parametrize("named", [[], ["default", "stock"]])
def test_a_read_only_block_does_not_stop_a_later_write(named):
    with atomic(*named):
        with transaction.atomic():
            sql("default", "SET TRANSACTION READ ONLY")
            names("default")
        write("one")
    assert names("default") == {"one"}


@pytest.mark.parametrize("named", [[], ["default", "stock"]])
def test_the_level_of_a_reader_does_not_reach_a_writer_elsewhere(named):
    @atomic(*named)
    def count(_):
        sql("stock", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
        names("stock")
        sql("default", "UPDATE shop_row SET name = name::int + 1")

    write("0", "default")
    run_in_threads(count)
    assert names("default") == {str(TIMES)}
