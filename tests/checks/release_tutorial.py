"""Follows docs/start/tutorial-django.md word for word in an empty folder, and prints how many outputs it has compared.

Arguments: the folder of a release, and that of PostgreSQL's programs. An optional third argument is a `pactum` command
that was installed in another way. It takes the place of the command's wheel.

The blocks `sh` run in one shell. A block `python` is a file, named in its first line. A block `text` is the standard
output of the block before it.
"""

import contextlib
import os
import pwd
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

PAGE = Path("docs/start/tutorial-django.md")

#: Those of the page's server and gateway.
PORTS = [5544, 7601, 7602, 7603]

#: With Python and PostgreSQL, these are all programs on the PATH.
PROGRAMS = ["bash", "cat", "grep", "locale", "mkdir", "rm", "sleep", "uname"]

#: All that pip can install by name.
DEPENDENCIES = ["django", "psycopg[binary]"]


def translate(page: str) -> tuple[str, dict[int, str]]:
    """A script that writes the output of block N to `$HOME/N.out`, and the outputs that the page shows."""
    script, shown = [], {}
    for number, (kind, text) in enumerate(re.findall(r"^```(\w*)\n(.*?)^```", page, re.MULTILINE | re.DOTALL)):
        if kind == "sh":
            script.append(f"printf %s {shlex.quote(text)}")
            script.append(f'{{\n{text}}} >"$HOME/{number}.out"')
        elif kind == "python":
            script.append(f"cat >{text.split()[1]} <<'END'\n{text}END")
        elif kind == "text":
            shown[number - 1] = text
        else:
            sys.exit(f"{PAGE} has a block of the unknown kind '{kind}'")
    return "\n".join(script), shown


def check_ports_are_free(problem: str) -> None:
    for port in PORTS:
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            sys.exit(f"Port {port} is in use: {problem}")


def reader() -> dict[str, Any]:
    """The options that start a process as the page's reader. PostgreSQL does not run as root."""
    if os.geteuid() != 0:
        return {}
    account = pwd.getpwnam("nobody")
    return {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}


def readers_python() -> str:
    """This Python may be in root's home."""
    for python in os.path.realpath(sys.executable), "/usr/bin/python3":
        with contextlib.suppress(OSError):
            if subprocess.call([python, "-c", "import ensurepip"], cwd="/", **reader()) == 0:
                return python
    sys.exit("The user nobody has no Python with venv. Debian's package is python3-venv.")


def prepare(home: Path, release: Path, postgres: Path) -> dict[str, str]:
    """Gives the reader what the page asks for, and returns the shell's environment."""
    for folder in "bin", "dist", "empty":
        (home / folder).mkdir()
    for wheel in release.glob("*.whl"):
        shutil.copyfile(wheel, home / "dist" / wheel.name)
    python = readers_python()
    (home / "bin/python3").symlink_to(python)
    for name in *PROGRAMS, "initdb", "pg_ctl", "psql":
        found = shutil.which(name, path=postgres) or shutil.which(name) or sys.exit(f"{name} is missing")
        (home / "bin" / name).symlink_to(found)
    subprocess.check_call([python, "-m", "venv", home / "pip"])
    download = [str(home / "pip/bin/pip"), "download", "--quiet", "--dest", str(home / "index")]
    subprocess.check_call([*download, *DEPENDENCIES], stdout=sys.stderr)
    for writable in home, home / "empty":
        os.chown(writable, reader().get("user", -1), -1)
    return {
        "HOME": str(home),
        "PATH": str(home / "bin"),
        "LANG": "C.UTF-8",
        "RELEASE": str(home / "dist"),
        "PIP_NO_INDEX": "1",
        "PIP_FIND_LINKS": str(home / "index"),
    }


def follow(script: str, home: Path, environment: dict[str, str]) -> None:
    """Runs the script. After a failure it shows the logs, and stops what the script has started."""
    options = {"cwd": home / "empty", "env": environment, "stdin": subprocess.DEVNULL, "stdout": sys.stderr, **reader()}
    (home / "page.sh").write_text(script)
    shell = subprocess.Popen(["bash", "-e", home / "page.sh"], start_new_session=True, **options)
    try:
        if shell.wait(timeout=300) != 0:
            sys.exit(f"A command of {PAGE} has failed.")
        check_ports_are_free("the tutorial has not stopped its servers.")
        if left := os.listdir(home / "empty"):
            sys.exit(f"The tutorial has left {left}.")
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        for server in home.glob("empty/*/*/postmaster.pid"):
            subprocess.call(["pg_ctl", "stop", "--mode=immediate", "-D", server.parent], **options)
        for log in home.glob("empty/*/*.log"):
            print(f"{log.name}:\n{log.read_text()}", file=sys.stderr)


def main(release: Path, postgres: Path, command: Path | None = None) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    script, shown = translate(PAGE.read_text(encoding="utf-8"))
    with tempfile.TemporaryDirectory(prefix="pactum-tutorial-") as folder:
        home = Path(folder)
        environment = prepare(home, release, postgres)
        if command:
            shutil.copy(command, home / "bin")
            script = script.replace('"$RELEASE"/pactum_cli-*.whl', "")
        check_ports_are_free("the tutorial needs it.")
        follow(script, home, environment)
        for number, text in shown.items():
            if (printed := (home / f"{number}.out").read_text()) != text:
                sys.exit(f"{PAGE} shows:\n{text}\nIts commands have printed:\n{printed}")
    print(len(shown))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
