"""A repeated request matches the key that a released version has stored. tests/compat/README.md has the sample."""

import hashlib
import json
from pathlib import Path
from unittest.mock import Mock

from pactum_sqlalchemy import Key, keys
from sqlalchemy import create_engine
from sqlalchemy.orm import sessionmaker

SAMPLE = Path(__file__).parents[3] / "tests/compat/0.4.0/sqlalchemy-key.json"


def test_a_request_keeps_its_digest():
    orders, transaction = sessionmaker(create_engine("postgresql+psycopg://")), Mock()
    keys.claim(transaction, Key("released", "a81f", {"items": ["lamp", 2], "customer": "Jürgen"}, database=orders))

    # The database's function `claim_key` compares the SHA-256 of this text with the stored digest.
    request = transaction.branch().ask.call_args.kwargs["request"]
    assert hashlib.sha256(request.encode()).hexdigest() == json.loads(SAMPLE.read_text())["digest"]
