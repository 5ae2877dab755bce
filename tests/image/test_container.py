"""Tests the container image: Buildah builds the shipped Dockerfile, and runs the image in a chroot.

Two parts are replaced, so that no image registry is needed. An existing `pactum` executable replaces the build stage
that would compile it, and a base image made with debootstrap replaces the distroless one.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import unittest
from pathlib import Path

from kit import ENVIRONMENT, LIMIT, PACTUM, ROOT, Answer, attempt, run, start, until
from kit.resources import cleanup, free_port, temporary_directory
from runbooks.servers import Server, url

RECIPE = ROOT / "coordinator/deploy/container/Dockerfile"

#: The Debian packages in the test's substitute for the base image. The real, distroless base image has them too.
#: Neither image has a shell.
LIBRARIES = ("libc6", "libgcc-s1", "libstdc++6")


def make_base(home: Path, release: str) -> Path:
    mirrors = run(["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]).split()
    assert mirrors, "apt knows no mirror of Debian. Run:  apt-get update"
    run(["debootstrap", "--variant=minbase", "--download-only", release, home / "debian", mirrors[0]])

    base = home / "base"
    for library in LIBRARIES:
        [package] = (home / "debian/var/cache/apt/archives").glob(f"{library}_*.deb")
        run(["dpkg-deb", "--extract", package, base])
    return base


def make_build_stage(home: Path) -> Path:
    """Makes a folder with the files that the Dockerfile's first stage would build."""
    stage = home / "build"
    stage.mkdir()
    shutil.copy(PACTUM, stage / "pactum")
    notices = subprocess.check_output([sys.executable, "-B", "coordinator/deploy/notices.py"], cwd=ROOT)
    (stage / "LICENSE-THIRD-PARTY").write_bytes(notices)
    return stage


class Image:
    """The built image, with one container of it."""

    def __init__(self) -> None:
        self.home = temporary_directory(in_memory=True)
        storage = [f"--root={self.home}/storage", f"--runroot={self.home}/run", "--storage-driver=vfs"]
        self._buildah = ["buildah", *storage]

        # Store our own base image under the name in the Dockerfile, so that Buildah pulls nothing.
        compiler, base = re.findall(r"^FROM (\S+)", RECIPE.read_text(), re.MULTILINE)
        empty = self._ask("from", "scratch")
        self._ask("add", empty, f"{make_base(self.home, release=compiler.rpartition('-')[2])}/", "/")
        self._ask("commit", "--quiet", "--rm", empty, base)

        # Build in Docker's image format, because the default OCI format cannot store a health check.
        options = ["--pull-never", "--isolation=chroot", "--format=docker", f"--ignorefile={RECIPE}.dockerignore"]
        stage = f"--build-context=build={make_build_stage(self.home)}"
        self._ask("build", "--quiet", *options, stage, "--tag=localhost/pactum", f"--file={RECIPE}", str(ROOT))

        self.config = json.loads(self._ask("inspect", "--type=image", "localhost/pactum"))["Docker"]["config"]
        self._container = self._ask("from", "--pull-never", "localhost/pactum")
        self.files = Path(self._ask("mount", self._container))

    def start(self, arguments: list[str], **settings: str) -> int:
        """Runs the entry point in the background, and returns its process id."""
        command = [*self.config["Entrypoint"], *arguments]
        output = self.home / "container.log"
        self.buildah = start(self._running(command, settings), output, last_signal=signal.SIGTERM)
        return until("the container runs", lambda: _descendant(self.buildah.process.pid, command))

    def run(self, command: list[str], **settings: str) -> Answer:
        return attempt(self._running(command, settings), env=ENVIRONMENT, timeout=2 * LIMIT)

    def wait_health(self, code: int, port: int) -> None:
        kind, *command = self.config["Healthcheck"]["Test"]
        assert kind == "CMD", "the health check needs a shell"
        until(
            f"the health check exits with {code}",
            lambda: self.run(command, PACTUM_SERVER=f"http://127.0.0.1:{port}"),
            lambda answer: answer.code == code,
        )

    def _running(self, command: list[str], settings: dict[str, str]) -> list[str]:
        variables = [f"--env={name}={value}" for name, value in settings.items()]
        return [*self._buildah, "run", "--isolation=chroot", *variables, self._container, "--", *command]

    def _ask(self, *arguments: str) -> str:
        return run([*self._buildah, *arguments], env=ENVIRONMENT)


def _descendant(pid: int, command: list[str]) -> int:
    """Returns the id of the process that runs the command, among `pid` and its descendants. 0 if there is none."""
    try:
        if Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1] == command:
            return pid
        children = [
            child for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()
        ]
    except FileNotFoundError, ProcessLookupError:
        return 0
    return max((_descendant(int(child), command) for child in children), default=0)


class Container(unittest.TestCase):
    image: Image

    @classmethod
    def setUpClass(cls) -> None:
        cls.addClassCleanup(cleanup.close)
        cls.image = Image()

    def test_it_has_the_licences_and_no_shell(self) -> None:
        licences = {file.name for file in (self.image.files / "usr/share/doc/pactum").iterdir() if file.stat().st_size}
        self.assertEqual(licences, {"LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY"})
        self.assertEqual([file.name for file in self.image.files.glob("**/bin/*")], ["pactum"])

    def test_it_serves_and_commits_as_its_user_and_its_health_follows_the_log(self) -> None:
        image, log, banks = self.image, Server.empty("log"), Server.empty("orders")
        banks.sql("ALTER ROLE shop CREATEDB")
        public, admin = free_port(), free_port()
        addresses = {"PACTUM_LISTEN": f"127.0.0.1:{public}", "PACTUM_ADMIN_LISTEN": f"127.0.0.1:{admin}"}
        pid = image.start(image.config["Cmd"], PACTUM_LOG=url(log), **addresses)
        image.wait_health(0, admin)
        self.assertRegex(Path(f"/proc/{pid}/status").read_text(), r"\nUid:(\t65532){4}\nGid:(\t65532){4}\n")

        # Run the demo inside the container, as docs/operations/install.md does with `docker compose exec`.
        demo = ["demo", "transfer", "--transfers=10", f"--coordinator=http://127.0.0.1:{public}"]
        answer = image.run(["pactum", *demo, f"--postgres={url(banks)}"])
        self.assertEqual(answer.code, 0, answer.text)
        self.assertTrue(log.sql("SELECT gid FROM pactum.decisions"))

        log.stop()
        image.wait_health(2, admin)
        log.start()
        image.wait_health(0, admin)
        self.stop(pid)

    def test_its_health_check_works_for_a_gateway(self) -> None:
        server, monitor = Server.empty("orders"), free_port()
        addresses = ["--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0", f"--monitor-listen=127.0.0.1:{monitor}"]
        pid = self.image.start(["gateway", f"--log={url(server)}", f"--database=orders={url(server)}", *addresses])
        self.image.wait_health(0, monitor)
        self.stop(pid)

    def stop(self, pid: int) -> None:
        os.kill(pid, signal.SIGTERM)
        self.assertEqual(self.image.buildah.wait(), 0, self.image.buildah.printed())
