"""A repeated request matches the key that a released version has stored. tests/compat/README.md has the sample."""

import hashlib
import json
from pathlib import Path
from unittest.mock import Mock

from pactum_sqlalchemy import Key, keys

SAMPLE = Path(__file__).parents[3] / "tests/compat/0.4.0/sqlalchemy-key.json"


def test_a_request_keeps_its_digest():
    connection = Mock()
    keys.claim(connection, Key("released", "a81f", {"items": ["lamp", 2], "customer": "Jürgen"}))

    # The database's function `claim_key` compares the SHA-256 of this text with the stored digest.
    request = connection.scalar.call_args.args[1]["request"]
    assert hashlib.sha256(request.encode()).hexdigest() == json.loads(SAMPLE.read_text())["digest"]
