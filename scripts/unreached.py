#!/usr/bin/env python3
"""Lists the functions and lines of the protocol's safety rules that no simulated world executes on its default seeds.

Injected bugs do not count, since they reach code by inputs that no server makes.
Needs `rustup component add llvm-tools`.
"""

import os
import re
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TOP = Path(__file__).resolve().parent.parent
FOLDERS = [TOP / "src/protocol" / name for name in ("lock", "nodes", "primitives")]
BUILD = ["cargo", "test", "--locked", "--profile", "simulation", "--package", "redquorum-protocol-tests", "--no-run"]

# The name of each world's test without injected bugs ends in this.
WORLD_TESTS = "under_every_seed"


@dataclass
class Function:
    name: str
    is_executed: bool = False
    missed_lines: list[int] = field(default_factory=list)


def output(*command: str | Path, **variables: str) -> str:
    environment = {**os.environ, **variables}
    return subprocess.run(command, cwd=TOP, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def measure(scratch: Path) -> str:
    """Runs the worlds, and returns their coverage in the lcov format."""
    tools = Path(output("rustc", "--print", "target-libdir").strip()).with_name("bin")
    if not (tools / "llvm-cov").exists():
        raise SystemExit("llvm-cov is missing: run `rustup component add llvm-tools`")

    # Build scripts are instrumented too, and would leave their profiles in the checkout.
    messages = output(
        *BUILD,
        "--message-format=json-render-diagnostics",
        "--target-dir=target/unreached",
        RUSTFLAGS="-C instrument-coverage",
        LLVM_PROFILE_FILE=os.devnull,
    )
    [program] = re.findall(r'"executable":"([^"]+)"', messages)

    raw, profile = scratch / "worlds.profraw", scratch / "worlds.profdata"
    print(output(program, WORLD_TESTS, LLVM_PROFILE_FILE=str(raw)))
    output(tools / "llvm-profdata", "merge", raw, "--output", profile)
    return output(tools / "llvm-cov", "export", "--format=lcov", "--instr-profile", profile, program, *FOLDERS)


def line_counts(lcov: str) -> dict[Path, dict[int, int]]:
    counts: dict[Path, dict[int, int]] = defaultdict(dict)
    for record in lcov.split("SF:")[1:]:
        file = Path(record.splitlines()[0])
        for line, count in re.findall(r"^DA:(\d+),(\d+)", record, re.MULTILINE):
            counts[file][int(line)] = int(count)
    return counts


def functions(file: Path, counts: dict[int, int]) -> Iterator[Function]:
    """The functions of a file that have any code."""
    found: list[Function] = []
    for number, line in enumerate(file.read_text().splitlines(), start=1):
        if signature := re.match(r" *(?:pub.*? )?(?:const )?fn (\w+)", line):
            found.append(Function(signature[1]))
        if not found or number not in counts:
            continue
        if counts[number] > 0:
            found[-1].is_executed = True
        else:
            found[-1].missed_lines.append(number)
    return (it for it in found if it.is_executed or it.missed_lines)


def main() -> None:
    with tempfile.TemporaryDirectory() as scratch:
        counts = line_counts(measure(Path(scratch)))

    total = unreached = 0
    for file in sorted(counts):
        for function in functions(file, counts[file]):
            total += 1
            place = f"{file.relative_to(TOP)} {function.name}:"
            if not function.is_executed:
                unreached += 1
                print(place, "never")
            elif function.missed_lines:
                print(place, "lines", *function.missed_lines)
    print(f"{unreached} of {total} functions are never executed")


if __name__ == "__main__":
    main()
