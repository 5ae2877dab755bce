"""A webhook for gunicorn. The body says how many seconds a request takes. It notes each one that it has worked on."""

import os
import time
from wsgiref.types import StartResponse, WSGIEnvironment


def application(request: WSGIEnvironment, respond: StartResponse) -> list[bytes]:
    time.sleep(float(request["wsgi.input"].read()))
    topic = request["HTTP_PACTUM_TOPIC"]
    with open(os.environ["NOTES"], "a") as notes:
        print(topic, file=notes)
    respond("200 OK" if topic == "healthy" else "500 Broken", [("Content-Length", "0")])
    return []
