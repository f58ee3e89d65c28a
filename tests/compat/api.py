"""Prints the public declarations of one rustdoc folder that another lacks: api.py PREVIOUS CURRENT

What the previous release has deprecated may go. The comparison is textual, so it also reports changes that are compatible.
"""

import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path

# A member's header with its note of deprecation, which follows before any other header or text.
DEPRECATED_MEMBER = re.compile(r'class="code-header">(?:(?!code-header|docblock).)*?class="stab deprecated"', re.DOTALL)
DEPRECATED_ITEM = re.compile(r'</pre><span class="item-info"><div class="stab deprecated"')


def text(markup: str) -> str:
    """Rust source on one line, without tags and trailing commas."""
    markup = re.sub(r"<summary.*?</summary>", "", markup).replace("<div", " <div")
    source = " ".join(html.unescape(re.sub(r"<[^>]*>", "", markup)).split())
    return re.sub(r"(?<=\() |, (?=\))|,(?= \})|,$", "", source)


def split(members: str) -> Iterator[str]:
    """Splits at the commas outside any brackets."""
    depth = start = 0
    for index, char in enumerate(members + ","):
        depth += (char in "({[<") - (char in ")}]>")
        if char == "," and depth == 0:
            yield members[start:index].strip()
            start = index + 1


def declarations(page: str) -> Iterator[str]:
    """The item of a page, its members, and its trait implementations."""
    page = page.partition('id="blanket-implementations"')[0]
    for markup in re.findall(r'<pre class="rust item-decl">(.*?)</pre>', page, re.DOTALL):
        # An extensible variant may gain hidden fields, since its patterns already need `..`.
        item = re.sub(r"(#\[non_exhaustive\] \w+ \{[^{}]*), /\* private fields \*/ \}", r"\1 }", text(markup))
        head, _, body = item.partition("{")
        # Only an extensible type may gain members.
        if "non_exhaustive" in head or "private fields" in body:
            yield head.strip()
            yield from (member for member in split(body.removesuffix("}")) if "private fields" not in member)
        else:
            yield item
    for markup in re.findall(r'class="code-header">(.*?)</h[34]>', page, re.DOTALL):
        line = text(markup)
        # A bare `impl Type` promises nothing beyond its members.
        if not re.search(r"^impl(<.*>)? (!|Freeze |UnsafeUnpin )|^impl \w+$", line):
            yield re.sub(r"(\(|, )[a-z_]+: ", r"\1", line)  # Parameter names do not matter.


def without_deprecated(page: str) -> str:
    """A page without the members that are deprecated; empty if its item is."""
    return "" if DEPRECATED_ITEM.search(page) else DEPRECATED_MEMBER.sub("", page)


def listing(folder: Path, *, with_deprecated: bool) -> set[str]:
    """All modules and declarations of a crate, each after the path of its item."""
    found = set()
    for path in folder.rglob("*.html"):
        page = path.read_text(encoding="utf-8")
        name = path.relative_to(folder).with_suffix("")
        if 'http-equiv="refresh"' in page:  # A redirection from a private path.
            continue
        if path.name == "index.html":
            found.add(f"{name}: module")
        else:
            found.update(f"{name}: {line}" for line in declarations(page if with_deprecated else without_deprecated(page)))
    if len(found) < 500:
        sys.exit(f"only {len(found)} declarations found in {folder}: has rustdoc's markup changed?")
    return found


def main() -> None:
    previous, current = map(Path, sys.argv[1:])
    for line in sorted(listing(previous, with_deprecated=False) - listing(current, with_deprecated=True)):
        print(line)


if __name__ == "__main__":
    main()
