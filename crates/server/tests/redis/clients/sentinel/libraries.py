"""The programs `outlast`, one process group for each library, and the lines that they have printed."""

import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread
from typing import NamedTuple

CLIENTS = Path(__file__).parents[1]
# The exit codes. A busy machine can cause the second.
PASSED, DISTURBED, LOST = 0, 1, 3


class Kind(NamedTuple):
    language: str
    events: tuple[str, ...]
    # Whether the library, with its default settings, repeats a command on a new connection.
    retries: bool


CLIENT, QUEUE = ("wrote", "heard", "took"), ("wrote", "took")
INSTALLED = {
    "redis-py": Kind("python", CLIENT, retries=False),
    "redis-py-cache": Kind("python", ("wrote", "heard"), retries=False),
    "ioredis": Kind("node", CLIENT, retries=True),
    "node-redis": Kind("node", CLIENT, retries=False),
    "redis-rb": Kind("ruby", CLIENT, retries=True),
    "go-redis": Kind("go", CLIENT, retries=False),
    "predis": Kind("php", CLIENT, retries=False),
    "sidekiq": Kind("ruby", QUEUE, retries=True),
    "celery": Kind("python", QUEUE, retries=False),
    "bullmq": Kind("node", QUEUE, retries=True),
    "replay": Kind("transcripts", QUEUE, retries=False),
}
# These are run by hand. In the tests, `replay` stands in for them.
KINDS = INSTALLED | {
    "jedis": Kind("java", CLIENT, retries=False),
    "lettuce": Kind("java", CLIENT, retries=False),
    "redisson": Kind("java", CLIENT, retries=True),
    "stackexchange": Kind("dotnet", CLIENT, retries=False),
    "hangfire": Kind("dotnet", QUEUE, retries=False),
}


class Line(NamedTuple):
    arrival: float
    text: str


def program(language: str, node_folder: Path, directory: Path) -> list[str | Path]:
    if language == "go":
        # Debian installs Go libraries in a GOPATH.
        settings = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOCACHE": str(directory / "go-cache")}
        build: list[str | Path] = ["go", "build", "-o", directory / "outlast", CLIENTS / "go/outlast.go"]
        subprocess.run(build, env=os.environ | settings, check=True)
    programs: dict[str, list[str | Path]] = {
        "python": [sys.executable, CLIENTS / "python/outlast.py"],
        "transcripts": [sys.executable, CLIENTS / "python/replay.py"],
        "node": ["node", node_folder / "outlast.mjs"],
        "ruby": ["ruby", CLIENTS / "ruby/outlast.rb"],
        "php": ["php", CLIENTS / "php/outlast.php"],
        "go": [directory / "outlast"],
        "java": ["java", CLIENTS / "java/Outlast.java"],
        "dotnet": ["dotnet", os.environ.get("OUTLAST_DLL", "Outlast.dll")],
    }
    return programs[language]


class Library:
    def __init__(self, stack: ExitStack, name: str, settings: dict[str, str], node: Path, directory: Path) -> None:
        self.name, self.kind = name, KINDS[name]
        self.lines: dict[str, list[Line]] = {event: [] for event in (*CLIENT, "error")}
        self.log = directory / f"{name}.log"
        self.process = subprocess.Popen(
            [*program(self.kind.language, node, directory), name],
            env=os.environ | settings | {"PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        )
        stack.callback(self.kill)
        Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        with self.log.open("w", buffering=1) as log:
            for line in self.process.stdout or ():
                event, _, text = line.strip().partition(" ")
                if event in self.lines:
                    self.lines[event].append(Line(time.time(), text))
                if event not in CLIENT:
                    log.write(line)

    def kill(self) -> None:
        """Ends the program's workers too."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)

    def first(self, event: str, since: float) -> Line | None:
        """The first such line about a round that began after `since`."""
        if self.process.poll() is not None:
            print(f"{self.name} has ended", file=sys.stderr)
            sys.exit(LOST if self.process.returncode == LOST else DISTURBED)
        return next((line for line in self.lines[event] if int(line.text) > since * 1000), None)

    def pause(self, event: str, start: float, end: float) -> float:
        """The longest time without such a line."""
        times = [start, *(line.arrival for line in self.lines[event] if start < line.arrival < end), end]
        return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
