"""Fails if a Markdown page below the given directory links to a file or heading that is not in that directory."""

import html
import re
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt


def anchors(rendered: str) -> set[str]:
    """The anchors that GitHub gives to the headings of a page."""
    headings = [html.unescape(re.sub("<.*?>", "", heading)) for heading in re.findall(r"<h\d>(.*)</h\d>", rendered)]
    names = [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]
    return {f"{name}-{repeat}" if repeat else name for name in names for repeat in range(names.count(name))}


root = Path(sys.argv[1]).resolve()
files = {root, *root.rglob("*")}
pages = {path: MarkdownIt().enable("table").render(path.read_text()) for path in sorted(files) if path.suffix == ".md"}
problems = [] if pages else [f"{root} has no pages"]
for page, rendered in pages.items():
    for link in re.findall(r'(?:href|src|srcset)="(?!\w+:)([^" ]+)', rendered):
        url = urlsplit(unquote(link))
        target = (page.parent / url.path).resolve() if url.path else page
        if target not in files or (url.fragment and target in pages and url.fragment not in anchors(pages[target])):
            problems.append(f"{page.relative_to(root)}: dead link {link}")
sys.exit("\n".join(problems) or 0)
