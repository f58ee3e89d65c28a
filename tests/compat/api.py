"""Compares the public declarations in a rustdoc folder with released/api.txt.

    api.py FOLDER            fails if a released declaration is missing
    api.py FOLDER RELEASE    adds that release's new declarations to the list

The comparison is textual, so it also reports changes that are compatible. After a review, these go into api-changes.txt.
"""

import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path

RELEASED = Path(__file__).with_name("released") / "api.txt"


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


def released() -> set[str]:
    """The declarations of all releases."""
    return {line for line in RELEASED.read_text(encoding="utf-8").splitlines() if not line.startswith("# ")}


def record(release: str, new: set[str]) -> None:
    """Appends a heading for the release, and the declarations that no earlier one has."""
    if f"# {release}" not in RELEASED.read_text(encoding="utf-8").splitlines():
        lines = [f"# {release}", *sorted(new - released())]
        with RELEASED.open("a", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in lines)


def check(new: set[str]) -> None:
    """Exits with the released declarations that are missing, if there are any."""
    old = released()
    if len(old) < 500:
        sys.exit(f"{RELEASED} has only {len(old)} declarations")
    changes = Path(__file__).with_name("api-changes.txt").read_text().splitlines()
    rules = [line.split(" => ") for line in changes if line and not line.startswith("#")]
    for pattern, replacement in rules:
        new |= {re.sub(pattern, replacement, line) for line in new}
    if missing := sorted(old - new):
        sys.exit("removed or changed:\n" + "\n".join(missing))
    print(f"API: all {len(old)} declarations are present")


def main() -> None:
    found = listing(Path(sys.argv[1]))
    if len(found) < 500:
        sys.exit(f"only {len(found)} declarations found: has rustdoc's markup changed?")
    if len(sys.argv) > 2:
        record(sys.argv[2], found)
    else:
        check(found)


if __name__ == "__main__":
    main()
