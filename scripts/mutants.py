#!/usr/bin/env python3
"""Runs the tests against a seeded sample of the mutants that cargo-mutants lists.

cargo-mutants would build and test each mutant alone, which takes minutes. Here the whole sample is compiled into one
copy of the workspace, where the variable MUTANT selects one. Each mutant then meets only tests that reach its function.
"""

import argparse
import json
import os
import random
import re
import resource
import signal
import subprocess
import tempfile
import threading
import time
import zlib
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TOP = Path(__file__).resolve().parent.parent
COPY = TOP / "target/mutants"
AREAS = {"protocol": "src/protocol/**", "node": "src/node/redis/{probe,group,pipeline}/**"}
CARGO = ["--locked", "--all-features", "--message-format=json"]
SIGNATURE = re.compile(r"^ *(pub\S* )?(const |async )?fn .*?\{$", re.MULTILINE | re.DOTALL)

# The test programs, cheapest first, and the seconds of each one's tests that a mutant meets at most.
BUDGETS = {"redquorum": 2, "memory": 6, "protocol": 20, "servers": 150, "cli": 100}
ON_SERVERS = {"servers", "cli"}

SWITCH = """
/// Records the first call of each function in the file MUTANT_LOG, and returns the selected mutant.
pub(crate) fn selected_mutant(function: &str, called: &std::sync::Once) -> usize {
    static SELECTED: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    called.call_once(|| {
        let log = std::env::var_os("MUTANT_LOG").and_then(|log| std::fs::File::options().append(true).open(log).ok());
        log.map(|mut log| std::io::Write::write_all(&mut log, function.as_bytes()));
    });
    *SELECTED.get_or_init(|| std::env::var("MUTANT").map_or(usize::MAX, |number| number.parse().unwrap()))
}
"""


@dataclass(frozen=True)
class Function:
    file: str
    name: str
    # The offsets between the braces of its body.
    start: int
    end: int

    def __str__(self) -> str:
        return f"{self.file} {self.name}"


@dataclass(frozen=True)
class Mutant:
    number: int
    name: str
    function: Function
    body: str


@dataclass(frozen=True)
class Test:
    program: str
    name: str
    seconds: float
    functions: frozenset[str]


def output(*command: str, cwd: Path = TOP) -> str:
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def list_mutants(files: str) -> Iterator[Mutant]:
    """Omits constants, and functions that are `const` or return `impl Trait`, which cannot switch at run time."""
    listed = output("cargo", "mutants", "--list", "--json", "--package", "redquorum", "--file", files)
    for entry in json.loads(listed):
        if not entry["function"]:
            continue
        text = (TOP / entry["file"]).read_text()
        start, end = offsets(text, entry["function"]["span"])
        signature = SIGNATURE.search(text, text.rfind("\n", 0, start) + 1, end)
        if not signature or signature[2] == "const " or "impl " in entry["function"]["return_type"]:
            continue
        function = Function(entry["file"], entry["function"]["function_name"], signature.end(), end - 1)
        first, last = offsets(text, entry["span"])
        body = text[function.start : first] + entry["replacement"] + text[last : function.end]
        yield Mutant(zlib.crc32(entry["name"].encode()), entry["name"], function, body)


def offsets(text: str, span: dict[str, dict[str, int]]) -> list[int]:
    lines = text.splitlines(keepends=True)
    return [sum(map(len, lines[: it["line"] - 1])) + it["column"] - 1 for it in (span["start"], span["end"])]


def write_copy(functions: set[Function], mutants: list[Mutant]) -> None:
    """Copies the checkout, with a switch at the start of each function. Unchanged files keep their dates."""
    for file in output("git", "ls-files").splitlines():
        content = (TOP / file).read_bytes()
        if file == "src/lib.rs":
            content = b"#![allow(warnings)] " + content + SWITCH.encode()
        for function in sorted((it for it in functions if it.file == file), key=lambda it: -it.start):
            own = (it for it in mutants if it.function == function)
            arms = "".join(f"// mutant {it.number}\n{it.number} => return {{{it.body}}},\n" for it in own)
            call = f'crate::selected_mutant("{function}\\n", &CALLED)'
            once = "static CALLED: std::sync::Once = std::sync::Once::new();"
            text = content.decode()
            switch = f"\n{once} match {call} {{\n{arms}// mutant none\n_ => {{}} }}"
            content = (text[: function.start] + switch + text[function.start :]).encode()
        copy = COPY / file
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
            copy.chmod((TOP / file).stat().st_mode)


def cargo(*arguments: str) -> list[dict[str, Any]]:
    result = subprocess.run(["cargo", *arguments, *CARGO], cwd=COPY, check=False, stdout=subprocess.PIPE, text=True)
    return [json.loads(line) for line in result.stdout.splitlines()]


def compiling(functions: set[Function], mutants: list[Mutant]) -> list[Mutant]:
    """Writes the copy, and drops the mutants at which the compiler points until it accepts the rest."""
    while True:
        write_copy(functions, mutants)
        messages = (it["message"] for it in cargo("test", "--no-run", "--workspace", "--lib") if "message" in it)
        errors = [it for it in messages if it["level"] == "error" and it["spans"]]
        if not errors:
            return mutants
        rejected = {mutant_at(span) for error in errors for span in error["spans"]} - {"none"}
        if not rejected:
            raise SystemExit(errors[0]["rendered"])
        mutants = [it for it in mutants if str(it.number) not in rejected]


def mutant_at(span: dict[str, Any]) -> str:
    while span["expansion"]:
        span = span["expansion"]["span"]
    if not span["file_name"].startswith("src/"):
        return "none"
    before = (COPY / span["file_name"]).read_bytes()[: span["byte_start"]].decode()
    marks: list[str] = re.findall(r"^// mutant (\w+)$", before, re.MULTILINE)
    return marks[-1] if marks else "none"


class Programs:
    """The test programs of the copy."""

    def __init__(self, names: list[str]) -> None:
        targets = [word for name in names if name not in ("redquorum", "protocol") for word in ("--test", name)]
        built = cargo("test", "--no-run", "--workspace", "--lib", *targets)
        if "protocol" in names:
            built += cargo("test", "--no-run", "--profile", "simulation", "--package", "redquorum-protocol-tests")
        tests = (it for it in built if it.get("executable") and it["profile"]["test"])
        self.built = {it["target"]["name"]: it for it in tests}
        if missing := set(names) - set(self.built):
            raise SystemExit(f"cannot build the tests {sorted(missing)} in {COPY}")

    def tests(self, program: str) -> list[str]:
        executable = self.built[program]["executable"]
        listed, ignored = (set(output(executable, "--list", *it).splitlines()) for it in ([], ["--ignored"]))
        names = (line.removesuffix(": test") for line in listed - ignored if line.endswith(": test"))
        return sorted(names)

    def first_failure(self, program: str, names: list[str], seconds: float, **variables: str) -> str | None:
        """Runs tests until one fails, and returns its name, or "timeout" or "crash"."""
        built, threads = self.built[program], "5" if program in ON_SERVERS else "1"
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
            os.chmod(scratch, 0o1777)
            process = subprocess.Popen(
                [built["executable"], "--test-threads", threads, "--exact", *names],
                cwd=Path(built["manifest_path"]).parent,
                env={**os.environ, **variables, "TMPDIR": scratch, "RUST_BACKTRACE": "0"},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                text=True,
                errors="replace",
                start_new_session=True,
            )
            # A mutant can allocate without end.
            resource.prlimit(process.pid, resource.RLIMIT_DATA, (4 << 30, 4 << 30))
            timer = threading.Timer(seconds, os.killpg, (process.pid, signal.SIGKILL))
            timer.start()
            lines = (re.match(r"test (\S+) .*FAILED$", line) for line in process.stdout or [])
            failure = next((line[1] for line in lines if line), None)
            timed_out = timer.finished.is_set()
            timer.cancel()
            if failure:
                os.killpg(process.pid, signal.SIGKILL)
            status = process.wait()
        return failure or ("timeout" if timed_out else "crash" if status else None)

    def measure(self, program: str, name: str) -> Test | None:
        """Runs a test without a mutant. One that fails is left out, because it would catch every mutant."""
        with tempfile.NamedTemporaryFile("r") as log:
            started = time.monotonic()
            if self.first_failure(program, [name], 300, MUTANT_LOG=log.name):
                print(f"left out, because it fails without a mutant: {name}", flush=True)
                return None
            return Test(program, name, time.monotonic() - started, frozenset(log.read().splitlines()))


def measured_tests(programs: Programs, names: list[str]) -> list[Test]:
    """Measurements are kept between runs. An outdated one only selects tests less well."""
    file = COPY / "tests.jsonl"
    file.touch()
    rows = map(json.loads, file.read_text().splitlines())
    known = {(program, name): Test(program, name, seconds, frozenset(rest)) for program, name, seconds, *rest in rows}
    wanted = [(program, name) for program in names for name in programs.tests(program)]
    with ThreadPoolExecutor(6) as pool, file.open("a") as log:
        for test in filter(None, pool.map(lambda it: programs.measure(*it), (it for it in wanted if it not in known))):
            known[test.program, test.name] = test
            print(json.dumps([test.program, test.name, test.seconds, *test.functions]), file=log, flush=True)
    return [known[it] for it in wanted if it in known]


def within(seconds: float, tests: list[Test]) -> Iterator[Test]:
    for test in tests:
        if test.seconds <= seconds:
            seconds -= test.seconds
            yield test


def catcher(programs: Programs, tests: list[Test], mutant: Mutant, effort: float) -> str | None:
    """The test that catches the mutant. Tests that reach rarely tested functions of its file go first."""
    reaching = [it for it in tests if str(mutant.function) in it.functions]
    counts = Counter(name for it in reaching for name in it.functions if name.startswith(mutant.function.file))
    rarity = {it: sum(1 / counts[name] for name in it.functions & counts.keys()) for it in reaching}
    reaching.sort(key=lambda it: (0.05 + it.seconds / BUDGETS[it.program]) / rarity[it])
    selected = str(mutant.number)
    for program, budget in BUDGETS.items():
        own = list(within(budget * effort, [it for it in reaching if it.program == program]))
        size = 5 if program in ON_SERVERS else 1 if program == "protocol" else 20
        for batch in (own[at : at + size] for at in range(0, len(own), size)):
            names, seconds = [it.name for it in batch], 30 + 5 * sum(it.seconds for it in batch)
            failure = programs.first_failure(program, names, seconds, MUTANT=selected)
            # On real servers, a busy machine can fail a test too. So it must fail again.
            if failure and program in ON_SERVERS:
                again = [failure] if failure in names else names
                failure = programs.first_failure(program, again, seconds, MUTANT=selected)
            if failure:
                return failure
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--protocol", type=int, default=200, metavar="N", help="mutants of src/protocol")
    parser.add_argument("--node", type=int, default=100, metavar="N", help="mutants of probes, groups and pipelines")
    parser.add_argument("--only", default="", metavar="REGEX", help="test only the sample's mutants with such a name")
    parser.add_argument("--programs", nargs="+", choices=BUDGETS, default=list(BUDGETS), help="the test programs")
    parser.add_argument("--effort", type=float, default=1, help="multiplies the time that a mutant is tested")
    arguments = parser.parse_args()

    functions: set[Function] = set()
    sample: list[Mutant] = []
    for area, files in AREAS.items():
        listed = list(list_mutants(files))
        functions |= {it.function for it in listed}
        count = min(getattr(arguments, area), len(listed))
        sample += random.Random(arguments.seed).sample(listed, count)
        print(f"{area}: {count} of {len(listed)} mutants", flush=True)
    viable = [it for it in compiling(functions, sample) if re.search(arguments.only, it.name)]
    programs = Programs(arguments.programs)
    tests = measured_tests(programs, arguments.programs)

    missed = 0
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        catchers = pool.map(lambda it: catcher(programs, tests, it, arguments.effort), viable)
        for mutant, test in zip(viable, catchers):
            missed += not test
            print("caught" if test else "MISSED", mutant.number, mutant.name, test or "", sep="\t", flush=True)
    print(f"{len(viable)} mutants compile, and {missed} of them were missed")


if __name__ == "__main__":
    main()
