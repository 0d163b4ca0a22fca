"""What a password's tenant stores on ext4 of 256 MiB, 1 GiB and 8 GiB, and how fast a flush frees it. Needs root"""

import contextlib
import os
import random
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import admin
import peers
from capacity import BUDGET_MIB, PASSWORD, ask, connect, read
from local import await_within
from processes import output
from report import Table
from resp import Failed, Target
from tenants import MIB

# The size of each volume and the least that it must hold, in MiB.
FLOORS = {"256M": (256, 80), "1G": (1_024, 600), "1G-shared": (1_024, 600), "8G": (8_192, 6_144), "8G-shared": (8_192, 6_144)}
SETTINGS = {"password": PASSWORD, "memory": f"{BUDGET_MIB}MiB"}
KEY_BYTES, VALUE_BYTES, COMMAND_KEYS, OVERWRITE_S = 12, 1_000, 250, 30
needs = ("mkfs.ext4",)


def estimate(arguments: Any) -> float:
    return sum(2 * OVERWRITE_S + FLOORS[name][0] / 20 for name in arguments.operations or FLOORS if name in FLOORS)


@contextlib.contextmanager
def ext4(directory: Path, size_mib: int) -> Iterator[Path]:
    """Mounts a new file system with the defaults of `mkfs.ext4`."""
    image = directory.with_suffix(".img")
    directory.mkdir()
    with image.open("wb") as file:
        file.truncate(size_mib * MIB)
    output(["mkfs.ext4", "-q", image], 60)
    output(["mount", "-o", "loop", image, directory], 60)
    try:
        yield directory
    finally:
        output(["umount", directory], 60)
        image.unlink()
        directory.rmdir()


def uses_mib(private: str) -> dict[str, float]:
    found = ((re.fullmatch(r'insidb_volume_bytes\{use="(\w+)"\}', name), size) for name, size in admin.metrics(private).items())
    return {name[1]: size / MIB for name, size in found if name}


class Tenant:
    """Writes keys in a scattered order, with values that do not compress, and remembers the values."""

    def __init__(self, address: str) -> None:
        self.client = connect(Target([address], []))
        self.noise = os.urandom(64 * MIB)
        self.offsets: list[int] = []
        self.slowest_s = 0.0

    @staticmethod
    def key(number: int) -> bytes:
        return b"%0*d" % (KEY_BYTES, number * 1_236_067_977 % 2_000_000_000)

    def stored_mib(self) -> float:
        return len(self.offsets) * (KEY_BYTES + VALUE_BYTES) / MIB

    def set(self, numbers: Sequence[int]) -> list[int]:
        offsets = [random.randrange(len(self.noise) - VALUE_BYTES) for _ in numbers]
        pairs = (b"$%d\r\n%s\r\n$%d\r\n%s\r\n" % (KEY_BYTES, self.key(number), VALUE_BYTES, self.noise[at:at + VALUE_BYTES])
                 for number, at in zip(numbers, offsets, strict=True))
        command, began = b"*%d\r\n$4\r\nMSET\r\n%s" % (1 + 2 * len(numbers), b"".join(pairs)), time.monotonic()
        self.client.socket.sendall(command)
        read(self.client)
        self.slowest_s = max(self.slowest_s, time.monotonic() - began)
        return offsets

    def fill(self, mib_max: float = float("inf")) -> None:
        """Adds keys up to that size, or up to the quota."""
        try:
            while self.stored_mib() < mib_max:
                self.offsets += self.set(range(len(self.offsets), len(self.offsets) + COMMAND_KEYS))
        except Failed as refusal:
            if not str(refusal).startswith("OOM"):
                raise

    def overwrite(self, seconds: float) -> float:
        """Returns the MiB that it has written."""
        until, commands = time.monotonic() + seconds, 0
        while time.monotonic() < until:
            numbers, commands = random.sample(range(len(self.offsets)), COMMAND_KEYS), commands + 1
            for number, at in zip(numbers, self.set(numbers), strict=True):
                self.offsets[number] = at
        return commands * COMMAND_KEYS * (KEY_BYTES + VALUE_BYTES) / MIB

    def verify(self, address: str) -> None:
        """Compares the number of keys and a sample of the values at one node."""
        client = connect(Target([address], []))
        with client.socket, client.answers:
            if (keys := int(ask(client, "DBSIZE"))) != len(self.offsets):
                raise Failed(f"{keys:,} keys of {len(self.offsets):,} are there")
            for number in random.sample(range(keys), min(keys, 2_000)):
                client.socket.sendall(b"GET %s\r\n" % self.key(number))
                value = client.answers.read(VALUE_BYTES + 2) if client.answers.readline() == b"$%d\r\n" % VALUE_BYTES else b""
                if value[:-2] != self.noise[self.offsets[number]:self.offsets[number] + VALUE_BYTES]:
                    raise Failed(f"key {number} has another value")

    def flush(self, private: str, command: str = "FLUSHALL") -> float:
        """Returns the seconds until the store has given back nineteen twentieths of the data's size."""
        began, left_mib = time.monotonic(), self.stored_mib() / 20
        ask(self.client, command)
        self.offsets = []
        await_within(600, "the space", lambda: sum(uses_mib(private)[use] for use in ("data", "garbage")) < left_mib)
        return time.monotonic() - began


def measure(context: Any, name: str) -> dict[str, Any]:
    size_mib, floor_mib = FLOORS[name]
    with ext4(context.scratch / name, size_mib) as volume, contextlib.ExitStack() as stack:
        process, addresses = peers.insid_dev(volume / "data", SETTINGS)
        stack.callback(process.kill)
        tenant, began = Tenant(addresses["resp"]), time.monotonic()
        # The flush then leaves a key in another database.
        if is_shared := name.endswith("-shared"):
            for command in ("SELECT 1", "SET other 1", "SELECT 0"):
                ask(tenant.client, *command.split())
        tenant.fill()
        stored_mib = tenant.stored_mib()
        row: dict[str, Any] = {"name": name, "stored": stored_mib, "floor": floor_mib, "fill": stored_mib / (time.monotonic() - began)}
        row |= {"overwrite": tenant.overwrite(OVERWRITE_S) / OVERWRITE_S, "slowest": tenant.slowest_s}
        tenant.verify(addresses["resp"])
        written = process.written_bytes()
        freed_s = tenant.flush(addresses["private"], "FLUSHDB" if is_shared else "FLUSHALL")
        row |= {"freed": freed_s, "written": (process.written_bytes() - written) / MIB}
        if stored_mib < floor_mib:
            context.fail(f"{name} holds {stored_mib:,.0f} MiB, and must hold {floor_mib:,}")
        return row | {"peak": process.resident_bytes("VmHWM") / MIB}


def run(context: Any) -> list[Table]:
    names, rows = context.arguments.operations or list(FLOORS), []
    if not set(names) <= set(FLOORS):
        raise SystemExit(f"the operations of this suite are {', '.join(FLOORS)}")
    for name in dict.fromkeys(names):
        try:
            rows.append(measure(context, name))
        except Failed as refusal:
            context.fail(f"{name}: `{refusal}`")
    columns = [("volume", "name", None), ("stored MiB", "stored", 0), ("floor", "floor", 0), ("fill MiB/s", "fill", 1),
               ("overwrites at the quota MiB/s", "overwrite", 1), ("slowest write s", "slowest", 2),
               ("flush frees in s", "freed", 1), ("MiB written meanwhile", "written", 0), ("peak memory MiB", "peak", 0)]
    return [Table(f"Values of {VALUE_BYTES:,} bytes on small volumes", columns, rows)]
