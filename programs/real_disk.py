"""A real ext4 that fills up, or whose fsync fails. It needs root and a loop device.

The filesystem is an image on a small tmpfs. Once its free blocks are holes in the image and the
tmpfs is full, the loop device can't write to them, and the kernel fails the fsync by itself.
"""

import contextlib
import errno
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path


def sh(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def fill(path: Path) -> None:
    """Takes all the space that is left."""
    with open(path, "wb", buffering=0) as file:
        for size in (1 << 20, 4096):
            try:
                while True:
                    file.write(b"x" * size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
        os.fsync(file.fileno())


class Disk:
    def __init__(self, root: Path) -> None:
        self.backing = root / "backing"
        self.image = self.backing / "image"
        self.files = root / "files"

    def mount(self) -> None:
        sh("mount", "-o", "loop", self.image, self.files)
        os.chdir(self.files)

    def unmount(self) -> None:
        os.chdir(self.files.parent)
        sh("umount", self.files)

    def drop_page_cache(self) -> None:
        """What a reboot does, even a clean one."""
        self.unmount()
        self.mount()

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        """Meanwhile, a sync of new blocks fails."""
        # Until it is unmounted, ext4 reserves blocks for small files, which fstrim would skip.
        self.drop_page_cache()
        sh("fstrim", self.files)
        fill(self.backing / "filler")
        yield
        (self.backing / "filler").unlink()


@contextlib.contextmanager
def ext4() -> Iterator[Disk]:
    """A new filesystem, to work in."""
    with contextlib.ExitStack() as undo:
        disk = Disk(Path(undo.enter_context(tempfile.TemporaryDirectory())))
        undo.callback(os.chdir, os.getcwd())
        disk.backing.mkdir()
        disk.files.mkdir()
        sh("mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", disk.backing)
        undo.callback(sh, "umount", "--lazy", disk.backing)
        disk.image.write_bytes(bytes(16 << 20))
        options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0"
        sh("mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-E", options, disk.image)
        # mkfs may have punched holes for its zeros, and the journal must stay writable.
        sh("fallocate", "--length", "16M", disk.image)
        disk.mount()
        undo.callback(disk.unmount)
        yield disk
