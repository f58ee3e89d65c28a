"""Fails if a public declaration in one rustdoc folder is missing from another: api.py OLD NEW.

The comparison is textual, so it also reports changes that are compatible. After a review, these go into api-changes.txt.
"""

import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path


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
        item = text(markup)
        head, _, body = item.partition("{")
        # Only an extensible type may gain members.
        if "non_exhaustive" in head or "private fields" in body:
            yield head.strip()
            yield from (member for member in split(body.removesuffix("}")) if "private fields" not in member)
        else:
            yield item
    for markup in re.findall(r'class="code-header">(.*?)</h[34]>', page, re.DOTALL):
        line = text(markup)
        if not re.search(r"^impl(<.*>)? (!|Freeze |UnsafeUnpin )", line):
            yield re.sub(r"(\(|, )[a-z_]+: ", r"\1", line)  # Parameter names do not matter.


def listing(folder: Path) -> set[str]:
    """All declarations of a crate, each after the path of its item."""
    return {
        f"{page.relative_to(folder).with_suffix('')}: {line}"
        for page in folder.rglob("*.*.html")
        for line in declarations(page.read_text(encoding="utf-8"))
    }


def main() -> None:
    old, new = (listing(Path(folder)) for folder in sys.argv[1:])
    if len(old) < 500:
        sys.exit(f"only {len(old)} declarations found: has rustdoc's markup changed?")
    changes = Path(__file__).with_name("api-changes.txt").read_text().splitlines()
    rules = [line.split(" => ") for line in changes if line and not line.startswith("#")]
    for pattern, replacement in rules:
        new |= {re.sub(pattern, replacement, line) for line in new}
    if missing := sorted(old - new):
        sys.exit("removed or changed:\n" + "\n".join(missing))
    print(f"API: all {len(old)} declarations are present")


if __name__ == "__main__":
    main()
