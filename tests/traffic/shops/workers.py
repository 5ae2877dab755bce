"""A WSGI server with a fixed number of threads, for the test services.

It inherits its listening socket as standard input. Two processes can share that socket, so that one serves while the
other restarts.
"""

import contextlib
import os
import select
import signal
import socket
import threading
from collections.abc import Callable, Iterable
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

WORKERS = int(os.environ["WORKERS"])


def serve(application: Callable[..., Iterable[bytes]], start_thread: Callable[[], None] = lambda: None) -> int:
    """Serves requests until SIGTERM or SIGUSR1 arrives, and returns the number of that signal.

    Like gunicorn, it first answers all requests that it has accepted.
    """
    listener = socket.socket(fileno=0)
    listener.setblocking(False)
    server = WSGIServer(listener.getsockname(), WSGIRequestHandler, bind_and_activate=False)
    server.server_name, server.server_port = listener.getsockname()
    server.setup_environ()
    server.set_app(application)

    # Python writes the number of each signal to this pipe. The worker threads watch the pipe but never read it, so it
    # stays readable and wakes up all of them.
    stopped, stop = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(stop)
    for number in (signal.SIGTERM, signal.SIGUSR1):
        signal.signal(number, lambda *_: None)
    accepting, started = threading.Lock(), threading.Barrier(WORKERS, lambda: print("the shop is open", flush=True))

    def accept() -> tuple[socket.socket, object] | None:
        with accepting:
            while stopped not in select.select([0, stopped], [], [])[0]:
                # The other process that shares the listening socket may have accepted the connection first.
                with contextlib.suppress(BlockingIOError):
                    return listener.accept()
        return None

    def work() -> None:
        start_thread()
        started.wait()
        while accepted := accept():
            with accepted[0], contextlib.suppress(ConnectionError):
                server.finish_request(*accepted)

    threads = [threading.Thread(target=work) for _ in range(WORKERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return os.read(stopped, 1)[0]
