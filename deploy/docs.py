#!/usr/bin/env python3
"""Copies README.md, the pages in docs/ and every file that their links lead to, in the layout of the repository."""

import argparse
import re
import shutil
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
# The path in [text](path), [label]: path, or an attribute of HTML.
LINK = re.compile(r'(?:\]\(|\]: |(?:href|src|srcset)=")([\w.][\w./-]*)')


def ship(source: Path, directory: Path) -> None:
    if source.is_dir():
        source /= "README.md"
    # LINK also matches URLs and code. checks/links.py finds the links that are really dead.
    if not source.is_file() or (copy := directory / source.relative_to(REPOSITORY)).exists():
        return
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, copy)
    copy.chmod(0o755 if source.stat().st_mode & 0o100 else 0o644)
    if source.suffix == ".md":
        for link in LINK.findall(source.read_text()):
            ship((source.parent / link).resolve(), directory)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    directory = parser.parse_args().directory
    for page in [REPOSITORY / "README.md", *REPOSITORY.glob("docs/**/*.md")]:
        ship(page, directory)
