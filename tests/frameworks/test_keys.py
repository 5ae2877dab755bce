"""Tests idempotency keys in each client package: a repeated request gets the first result, and does no work again."""

from functools import partial
from uuid import uuid4

import pytest
from kit import side_by_side
from steps import RAISE, atomic, both, fails, hook, note, write

pytestmark = [pytest.mark.packages, pytest.mark.postgres("orders"), pytest.mark.not_django("keys belong to views")]


@pytest.fixture
def keyed():
    return partial(atomic, key=f"it's {uuid4()}", request="a lamp", text='order "ü"')


def test_a_repeated_request_gets_the_first_result(app, stage, keyed):
    with fails("raised"):
        app.run(keyed(*both(1), RAISE))
    assert app.run(keyed(write("stock", 2), hook(note("hook")))) == ["hook", 'order "ü"']
    assert app.run(keyed(note("run"), *both(3), text="another")) == ['order "ü"']
    with fails("KeyReused"):
        app.run(keyed(*both(4), request="a vase"))
    stage.expect(stock=[2])


def test_concurrent_repetitions_do_the_work_once(app, stage, keyed):
    [result] = set(side_by_side(4, lambda n: app.run(keyed(*both(n), text=str(n)))[0], range(1, 5)))
    stage.expect([int(result)], [int(result)])


def test_an_empty_key_and_a_key_in_a_nested_block_are_refused(app, keyed):
    for program in keyed(*both(1), key='""'), atomic(keyed(*both(1))):
        with fails("(?i)key"):
            app.run(program)
