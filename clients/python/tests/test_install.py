"""Installs the client as a user does, into an empty environment, and runs the first lines of its README."""

import re
import shutil
import subprocess
import sys
import tomllib

import pytest
from servers import REPOSITORY, environment

from insidb import InsiDB

PACKAGE = REPOSITORY / "clients/python"


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def wheel(directory):
    run(PACKAGE / "pack.sh", "dist", cwd=directory)
    version = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    return directory / f"dist/insidb-{version}-py3-none-any.whl"


def git_url(directory):
    """A new repository, so that the test covers the working tree and not the last commit."""
    clone = directory / "repository"
    shutil.copytree(PACKAGE, clone / "clients/python", ignore=shutil.ignore_patterns(".*", "__pycache__"))
    git = ["git", "-C", clone, "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
    for arguments in (["init", "--quiet"], ["add", "."], ["commit", "--no-gpg-sign", "--message", "test"]):
        run(*git, *arguments)
    return f"git+{clone.as_uri()}#subdirectory=clients/python"


@pytest.mark.parametrize("source", [wheel, git_url])
def test_the_readme_runs_after_an_installation(source, node, key, tmp_path):
    python = tmp_path / "env/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "env")
    run(sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-compile", source(tmp_path))
    assert list(tmp_path.glob("env/lib/*/site-packages/insidb/py.typed"))
    first, *others = re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text(), re.DOTALL)
    assert len(first.splitlines()) == 3
    env = environment(INSIDB_URL=node.urls[0], INSIDB_API_KEY=key)
    run(python, "-I", "-c", "\n".join([first, *others]), cwd=tmp_path, env=env)
    with InsiDB(node.urls, key) as db:
        assert db.values.get("greeting") == "hello"
