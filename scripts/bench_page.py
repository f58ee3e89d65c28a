"""Puts the tables and plots of a benchmark run into the manual: bench_page.py DOCS FIGURES OUTPUT

The text between `<!-- begin NAME -->` and `<!-- end NAME -->` becomes FIGURES/NAME.md. The pages and their plots are written into the
folder OUTPUT, but only if the run has exactly the pages' figures, so that they never mix two runs.
"""

import re
import shutil
import sys
from pathlib import Path

TABLE = re.compile(r"(<!-- begin ([a-z-]+) -->\n).*?(<!-- end \2 -->)", re.DOTALL)
PLOT = re.compile(r"\]\(benchmarks/([a-z-]+\.svg)\)")
PAGES = ["benchmarks.md"]


def refresh(docs: Path, figures: Path, output: Path) -> None:
    texts = {page: (docs / page).read_text(encoding="utf-8") for page in PAGES}
    plots = {plot for text in texts.values() for plot in PLOT.findall(text)}
    wanted = {f"{table[2]}.md" for text in texts.values() for table in TABLE.finditer(text)} | plots
    measured = {path.name for path in figures.iterdir() if path.is_file()}
    if missing := wanted - measured:
        sys.exit(f"The pages are unchanged: the run left no {', '.join(sorted(missing))} in {figures}")
    if unused := measured - wanted:
        sys.exit(f"The pages are unchanged: they have no place for {', '.join(sorted(unused))}")

    for page, text in texts.items():
        text = TABLE.sub(lambda table: table[1] + (figures / f"{table[2]}.md").read_text(encoding="utf-8") + table[3], text)
        (output / page).parent.mkdir(parents=True, exist_ok=True)
        (output / page).write_text(text, encoding="utf-8")
    (output / "benchmarks").mkdir(exist_ok=True)
    for plot in plots:
        shutil.copy(figures / plot, output / "benchmarks")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    refresh(*map(Path, sys.argv[1:]))
