"""The shapes of a transaction: the order in which it turns between the two banks, A and B."""

import order

#: A statement for A, for B, or for both at once.
Step = tuple[str | None, str | None]

_TOUCH = "UPDATE accounts SET balance = balance + 0 * $1 WHERE id = $2"
_TRANSFER: list[Step] = [(order.MOVE_MONEY, None), (None, order.MOVE_MONEY)]


def _order(letters: str) -> list[Step]:
    first, second = map(iter, order.STATEMENTS)
    return [(next(first), None) if letter == "A" else (None, next(second)) for letter in letters]


SHAPES: dict[str, list[Step]] = {
    "AB": _TRANSFER,
    # Half of these transactions begin with B.
    "mixed": _TRANSFER,
    "joined": [(order.MOVE_MONEY, order.MOVE_MONEY)],
    "ABA": [*_TRANSFER, (_TOUCH, None)],
    "ABx5": [*_TRANSFER, *[(_TOUCH, None), (None, _TOUCH)] * 4],
    "order": _order("A" * 10 + "B" * 10),
    # Each line is recorded in A, and then taken from the stock in B.
    "order-by-line": _order("AAAB" + "ABB" * 4 + "AAAB"),
}

#: The shapes that only the rows in Rust without a gateway can run.
ONLY_SDK = ("mixed", "joined")

#: For a shape and a system with 16 or more in flight, the ratio in the report that has a goal, and that goal.
GOALS = {
    **{
        (shape, system): ("ratio_to_hand_written", goal)
        for shape in ("AB", "mixed", "joined", "ABA", "ABx5")
        for system, goal in (("pactum-readme", 0.55), ("pactum-readme-begin", 0.5))
    },
    ("ABx5", "pactum-gateway"): ("ratio_to_hand_written", 0.33),
    ("AB", "pactum-readme"): ("ratio_to_narayana", 1.1),
    ("AB", "pactum-gateway"): ("ratio_to_narayana", 0.75),
    ("order", "pactum-readme"): ("ratio_to_narayana", 1.2),
    ("order", "pactum-gateway"): ("ratio_to_narayana", 1.0),
    ("order-by-line", "pactum-readme"): ("ratio_to_narayana", 0.85),
    ("order-by-line", "pactum-readme-no-wait"): ("ratio_to_narayana", 1.05),
    ("order-by-line", "pactum-gateway"): ("ratio_to_narayana", 0.7),
    ("order-by-line", "pactum-gateway-no-wait"): ("ratio_to_narayana", 0.9),
}
