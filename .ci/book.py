#!/usr/bin/env python3
"""Builds the manual into target/book with mdBook, and checks the links of the result.

mdBook also calls this file, with the argument `preprocess`. The book lacks the files outside of
docs/, so a link to one of them becomes the file's path there.
"""

import json
import re
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
BOOK = ROOT / "target/book"
UPWARD_LINK = re.compile(r"\[([^\[\]]+)\]\((\.\./[^)#]+)[^)]*\)")


def replace_outside_links(markdown: str, folder: Path) -> str:
    def replace(link: re.Match[str]) -> str:
        text, target = link[1], (folder / link[2]).resolve()
        if target.is_relative_to(DOCS):
            return link[0]
        path = target.relative_to(ROOT)
        return f"`{path}`" if target.name in text else f"{text} (`{path}`)"

    return UPWARD_LINK.sub(replace, markdown)


def preprocess(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            chapter = item["Chapter"]
            folder = (DOCS / chapter["path"]).parent
            chapter["content"] = replace_outside_links(chapter["content"], folder)
            preprocess(chapter["sub_items"])


class Page(HTMLParser):
    """The anchors and the links of a built page."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def broken_links(book: Path) -> list[str]:
    pages = {path: Page(path) for path in sorted(book.rglob("*.html"))}
    broken = []
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if url.fragment:
                exists = target in pages and unquote(url.fragment) in pages[target].anchors
            else:
                exists = target.is_relative_to(book) and target.exists()
            if not exists:
                broken.append(f"{path.relative_to(book)}: {link} leads nowhere")
    return broken


def build() -> None:
    subprocess.run(["mdbook", "build", DOCS], check=True)
    problems = broken_links(BOOK.resolve())
    if not any(BOOK.glob("searchindex*")):
        problems.append("the book has no search index")
    if problems:
        sys.exit("\n".join(problems))


def main() -> None:
    match sys.argv[1:]:
        case []:
            build()
        case ["preprocess"]:
            _context, book = json.load(sys.stdin.buffer)
            preprocess(book["items"])
            json.dump(book, sys.stdout)
        case ["preprocess", "supports", _]:
            # The exit code 0 tells mdBook that the preprocessor suits this renderer.
            pass
        case _:
            sys.exit("Usage: .ci/book.py")


if __name__ == "__main__":
    main()
