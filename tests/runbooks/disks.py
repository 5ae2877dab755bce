"""Small file systems that a test can fill. Only this process and its children see them, so none is ever left behind."""

import errno
import os
import sys
import unittest
from pathlib import Path

from kit import Failure, cleanup, run, temporary_directory

MEBIBYTES = 96


class Disk:
    """Make it before the processes that use it. If the machine does not allow it, the test is skipped and says so."""

    def __init__(self) -> None:
        self.path = temporary_directory()
        self._ballast = self.path / "ballast"
        try:
            _mount(self.path)
        except (OSError, Failure) as error:
            reason = f"a full disk needs Linux and the right to mount: {' '.join(str(error).split())}"
            print(f"skipped on this machine: {reason}", flush=True)
            raise unittest.SkipTest(reason) from error
        cleanup.callback(run, ["umount", "--lazy", self.path])

    def take(self, directory: Path) -> None:
        """Moves a directory here, and leaves a link."""
        run(["mv", directory, self.path])
        directory.symlink_to(self.path / directory.name)

    def fill(self, but: int = 0) -> None:
        """Leaves so many bytes free."""
        with open(self._ballast, "ab", buffering=0) as ballast:
            try:
                for _ in range(MEBIBYTES + 1):
                    ballast.write(bytes(2**20))
                raise AssertionError("the disk does not get full")
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
            ballast.truncate(ballast.tell() - but)

    def free(self) -> None:
        self._ballast.unlink()


def _mount(path: Path) -> None:
    if sys.platform != "linux":
        raise OSError(f"this is {sys.platform}")
    os.unshare(os.CLONE_NEWNS)
    # Otherwise the new namespace would pass its mounts on to the old one.
    run(["mount", "--make-rprivate", "/"])
    run(["mount", "-t", "tmpfs", "-o", f"size={MEBIBYTES}m,mode=711", "pactum-test", path])
