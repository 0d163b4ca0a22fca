"""A disk as clouds rent it: ext4 on a block device that takes some time for each request, and serves many at once."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from processes import Process, output

SIZE_BYTES = 8 << 30
# A FUSE file system with one file, which is a slow view of the image. The loop driver makes that file a block device.
DEVICE = """#define FUSE_USE_VERSION 31
#include <fcntl.h>
#include <fuse.h>
#include <unistd.h>
static int image;
static int on_getattr(const char *path, struct stat *status, struct fuse_file_info *file) { return fstat(image, status); }
static int on_read(const char *path, char *bytes, size_t size, off_t offset, struct fuse_file_info *file) {
    usleep(LATENCY_US);
    return pread(image, bytes, size, offset);
}
static int on_write(const char *path, const char *bytes, size_t size, off_t offset, struct fuse_file_info *file) {
    usleep(LATENCY_US);
    return pwrite(image, bytes, size, offset);
}
static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config) {
    connection->max_background = connection->congestion_threshold = 64;
    return NULL;
}
int main(int argc, char **argv) {
    struct fuse_operations operations = {.getattr = on_getattr, .read = on_read, .write = on_write, .init = on_init};
    image = open(argv[--argc], O_RDWR);
    return fuse_main(argc, argv, &operations, NULL);
}
"""
needs = ("cc", "mkfs.ext4")


@contextlib.contextmanager
def mounted(scratch: Path, latency_us: int) -> Iterator[Path]:
    """Yields a directory on such a disk. It needs root, and Debian's libfuse3-dev. The device has no write cache to flush."""
    source, server, image, device, directory = (scratch / name for name in ("device.c", "server", "image", "device", "disk"))
    source.write_text(DEVICE)
    output(["cc", "-O2", f"-DLATENCY_US={latency_us}", "-I/usr/include/fuse3", source, "-o", server, "-lfuse3"], 60)
    with image.open("wb") as file:
        file.truncate(SIZE_BYTES)
    output(["mkfs.ext4", "-q", "-E", "assume_storage_prezeroed=1", image], 60)
    device.touch()
    directory.mkdir()
    with contextlib.ExitStack() as stack:
        process = Process("the slow device", [server, "-f", "-o", "max_threads=64", device, image], scratch / "device.log")
        stack.callback(process.stop)
        process.wait_for("the slow device", lambda: os.path.getsize(device) == SIZE_BYTES)
        loop = output(["losetup", "--find", "--show", "--direct-io=on", device], 60).strip()
        stack.callback(output, ["losetup", "--detach", loop], 60)
        output(["mount", loop, directory], 60)
        stack.callback(output, ["umount", directory], 120)
        yield directory
