"""Decides whether a change concerns a check. A file concerns every check unless a rule here says otherwise."""

import ast
import posixpath
import subprocess
import tomllib
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import cache
from itertools import groupby
from typing import Any

import repository
from rust_tokens import tokens

DOCS = ("*.md", "docs/*", "LICENSE")
# These concern only a check that names them, or whose crates have a symbolic link to them.
OPTIONAL = (
    *(".ci/*", ".github/*", "bench/*", "clients/*", "console/*", "deploy/*", "fuzz/*", "mutations/*", "tools/*"),
    *(".dockerignore", ".gitignore", "Dockerfile", "clippy.toml", "deny.toml", "justfile", "openapi.json"),
    *("rustfmt.toml", "test.sh"),
    *("testing/core.sh", "testing/link-macos.sh", "testing/repeats.txt", "testing/smoke*.sh", "testing/upgrade.sh"),
)
SYMBOLIC_LINK = "120000"


def matches(path: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(path, pattern) for pattern in patterns)


@dataclass(frozen=True)
class Inputs:
    """Patterns for what a check reads. The crates' dependencies are added from Cargo's manifests."""

    crates: tuple[str, ...] = ()
    """The directories of the crates that it builds."""
    tests: tuple[str, ...] = ()
    """The names of the test programs of these crates that it runs, with `lib` for unit tests."""
    files: tuple[str, ...] = ()

    def include(self, commit: str, path: str) -> bool:
        if matches(path, DOCS):
            return False
        linked = [link for link, target in links(commit).items() if f"{path}/".startswith(f"{target}/")]
        if matches(path, self.files) or any(self.include(commit, link) for link in linked):
            return True
        crate = "/".join(path.split("/")[:2])
        # Cargo unifies features, so any manifest can change how another crate is built.
        if crate not in members(commit) or path == f"{crate}/Cargo.toml":
            return not matches(path, OPTIONAL)
        if not path.startswith(f"{crate}/tests/"):
            return crate in crates_built(commit, self)
        program = path.split("/")[3]
        if path.endswith(".rs") and f"{crate}/tests/{program}/main.rs" in repository.files(commit):
            return matches(crate, self.crates) and matches(program, self.tests)
        # Test programs share modules, scripts and data, even between crates.
        return bool(self.tests) and crate in crates_built(commit, self)

    def changes(self, old: str, new: str) -> list[str]:
        """Returns the inputs that differ between two commits in more than comments."""
        return [path for path in changed(old, new) if self.include(new, path) and differs(old, new, path)]


@cache
def links(commit: str) -> dict[str, str]:
    paths = [path for path, file in repository.files(commit).items() if file.mode == SYMBOLIC_LINK]
    return {link: posixpath.normpath(f"{link}/../{to}") for link, to in repository.read(commit, paths).items()}


@cache
def members(commit: str) -> dict[str, dict[str, Any]]:
    """Returns the manifests of the workspace's crates by directory."""
    paths = [it for it in repository.files(commit) if matches(it, ("crates/*/Cargo.toml", "testing/*/Cargo.toml"))]
    return {posixpath.dirname(path): tomllib.loads(text) for path, text in repository.read(commit, paths).items()}


@cache
def crates_built(commit: str, inputs: Inputs) -> set[str]:
    """Returns the directories of a check's crates and of all that they may depend on, on any platform."""
    shared = tomllib.loads(repository.read(commit, ["Cargo.toml"])["Cargo.toml"])["workspace"]["dependencies"]
    for pattern in inputs.crates:
        if not any(fnmatch(crate, pattern) for crate in members(commit)):
            raise ValueError(f"a check names the crate {pattern}, which does not exist")
    found: set[str] = set()
    waiting = {crate for crate in members(commit) if matches(crate, inputs.crates)}
    while waiting:
        found.add(crate := waiting.pop())
        manifest = members(commit)[crate]
        kinds = ["dependencies", "build-dependencies"]
        if inputs.tests and matches(crate, inputs.crates):
            kinds.append("dev-dependencies")
        tables = [part.get(kind, {}) for part in (manifest, *manifest.get("target", {}).values()) for kind in kinds]
        for name, entry in (item for table in tables for item in table.items()):
            base, source = (".", shared[name]) if "workspace" in entry else (crate, entry)
            if "path" in source:
                waiting |= {posixpath.normpath(f"{base}/{source['path']}")} - found
    return found


@cache
def changed(old: str, new: str) -> list[str]:
    return sorted({path for path, _ in repository.files(old).items() ^ repository.files(new).items()})


@cache
def differs(old: str, new: str, path: str) -> bool:
    before, after = repository.files(old).get(path), repository.files(new).get(path)
    if before is None or after is None or before.mode != after.mode or after.mode == SYMBOLIC_LINK:
        return True
    try:
        return len({without_comments(path, repository.read(commit, [path])[path]) for commit in (old, new)}) > 1
    except (SyntaxError, ValueError, subprocess.CalledProcessError):
        return True


def without_comments(path: str, source: str) -> str:
    """Returns a form of the source that its comments do not affect. Other languages are returned unchanged."""
    shebang = source.partition("\n")[0] if source.startswith("#!") else ""
    match posixpath.splitext(path)[1]:
        case ".rs":
            # A gap stays a gap, because `& &` is not `&&`.
            runs = groupby(tokens(source), lambda token: token.kind == "code")
            return " ".join("".join(token.text for token in run) for is_code, run in runs if is_code)
        case ".py":
            return shebang + ast.dump(ast.parse(source))
        case ".toml":
            return repr(tomllib.loads(source))
        case ".sh":
            # Bash parses the script without running it. Within braces it prints no blank line for a comment.
            parse = ["bash", "--pretty-print", "/dev/stdin"]
            return shebang + subprocess.check_output(parse, input=f"{{\n{source}\n}}", text=True)
        case _:
            return source
