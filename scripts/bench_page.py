"""Puts the tables and plots of a benchmark run into the benchmark page: bench_page.py PAGE FIGURES OUTPUT

The text between `<!-- begin NAME -->` and `<!-- end NAME -->` becomes FIGURES/NAME.md. The page and its plots are written into the
folder OUTPUT, but only if the run has exactly the page's figures: the page never mixes two runs.
"""

import re
import shutil
import sys
from pathlib import Path

TABLE = re.compile(r"(<!-- begin ([a-z-]+) -->\n).*?(<!-- end \2 -->)", re.DOTALL)
PLOT = re.compile(r"\]\(benchmarks/([a-z-]+\.svg)\)")


def refresh(page: Path, figures: Path, output: Path) -> None:
    text = page.read_text(encoding="utf-8")
    plots = set(PLOT.findall(text))
    wanted = {f"{table[2]}.md" for table in TABLE.finditer(text)} | plots
    measured = {path.name for path in figures.iterdir() if path.is_file()}
    if missing := wanted - measured:
        sys.exit(f"{page} is unchanged: the run left no {', '.join(sorted(missing))} in {figures}")
    if unused := measured - wanted:
        sys.exit(f"{page} is unchanged: it has no place for {', '.join(sorted(unused))}")

    text = TABLE.sub(lambda table: table[1] + (figures / f"{table[2]}.md").read_text(encoding="utf-8") + table[3], text)
    (output / "benchmarks").mkdir(parents=True, exist_ok=True)
    (output / page.name).write_text(text, encoding="utf-8")
    for plot in plots:
        shutil.copy(figures / plot, output / "benchmarks")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    refresh(*map(Path, sys.argv[1:]))
