"""The pauses between a participant's streams, on a clock of the test."""

from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from pactum._stream import Stream
from pactum.v1 import participants_pb2 as p

GROWING = [0.05, 0.1, 0.2] + [0.25] * 19 + [2.0] * 2


@pytest.mark.parametrize(
    ("opens", "lasts", "expected"),
    [(True, 3, [0.05] * 24), (True, 0, GROWING), (False, 0, GROWING), (False, 6, [0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.0])],
    ids=["a proxy cuts it", "it ends at once", "it is refused", "nothing answers"],
)
def test_the_pauses(opens: bool, lasts: float, expected: list[float], monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    passed = [1.0]

    def attach(*_: object) -> Iterator[p.AttachResponse]:
        if opens:
            yield p.AttachResponse()
        passed.append(lasts)

    participant = MagicMock(stopping=SimpleNamespace(wait=pauses.append, is_set=lambda: len(pauses) == len(expected)))
    stream = Stream(participant, MagicMock(attach=attach), learned=False)
    monkeypatch.setattr(stream.wanted, "wait", lambda rest: pauses.append(pauses.pop() + rest))
    monkeypatch.setattr(stream, "_hello", p.Hello)
    monkeypatch.setattr("pactum._stream.jitter", lambda pause: pause)
    monkeypatch.setattr("pactum._stream.time", SimpleNamespace(monotonic=lambda: sum(passed + pauses)))
    stream.run()
    assert pauses == expected
