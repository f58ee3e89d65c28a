#!/usr/bin/env python3
"""Changes the library in every small way that can be thought of, and looks whether a test notices.

    scripts/mutants.py src/protocol                 every change of the files below a folder
    scripts/mutants.py --sample 200 src/runtime     so many of them, drawn at random

cargo-mutants names the changes. They are all built at once, into a copy of the project in target/mutants: a changed
function has all its forms inside, and REDQUORUM_MUTANT says which one runs. Each test runs once to see which functions
it reaches. Then each change meets only the tests that reach it, the quickest first.

A failure counts if the test fails again by itself. What no test noticed is printed in the end, and belongs into
docs/testing.md with a reason, or deserves a test.
"""

import argparse
import concurrent.futures
import json
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
OUTPUT = ROOT / "target/mutants"
TREE = OUTPUT / "tree"

# The programs whose tests look at the changes, and how many tests of each run at a time. Those with servers mostly wait, and
# come last.
PROGRAMS = {"redquorum": 1, "threads": 1, "memory": 1, "protocol": 1, "servers": 6, "tool": 4}
SERVERS = ("tool", "servers")

# Seconds that a quick test takes at most.
SLOW = 4

# Asked at the start of each changed function.
SWITCH = """//! Which change of the code is on.
#![allow(missing_docs, dead_code)]
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Mutex, OnceLock};

static ON: OnceLock<u32> = OnceLock::new();
static REACHED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

pub fn on(function: u32) -> u32 {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let on = *ON.get_or_init(|| number("REDQUORUM_MUTANT").unwrap_or(0));
    if on == u32::MAX && REACHED.lock().unwrap_or_else(|held| held.into_inner()).insert(function) {
        let path = std::env::var("REDQUORUM_REACHED").unwrap_or_default();
        if let Ok(mut file) = std::fs::File::options().append(true).create(true).open(path) {
            let _ = file.write_all(format!("{function}\\n").as_bytes());
        }
    }
    on
}
"""


def offset(lines, place):
    """Where a place of cargo-mutants begins in the text."""
    return sum(len(line) for line in lines[: place["line"] - 1]) + place["column"] - 1


def list_changes(paths):
    """All changes of the files below these paths. Text for people is no decision."""
    command = ["cargo", "mutants", "--list", "--json", "--exclude-re", "impl (fmt::)?(Debug|Display) for"]
    for path in paths:
        command += ["--file", path if path.endswith(".rs") else f"{path}/**/*.rs"]
    for tests in ("**/tests.rs", "**/tests/*.rs", "**/fuzz.rs"):
        command += ["--exclude", tests]
    found = json.loads(subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout)
    texts = {name: (ROOT / name).read_text().splitlines(keepends=True) for name in {change["file"] for change in found}}
    for number, change in enumerate(found, 1):
        change["number"] = number
        # What the compiler may run cannot ask which change is on.
        change["asks"] = change["function"] and not is_constant(texts[change["file"]], change["function"]["span"])
    return found


def is_constant(lines, function):
    """Whether it is a `const fn`."""
    text = "".join(lines)[offset(lines, function["start"]) : offset(lines, function["end"])]
    declared = re.search(r"^(?!\s*//).*\bfn\b", text, re.MULTILINE)
    return declared is not None and "const fn" in declared.group()


def copy_tree(but):
    """Copies what git knows, but not what is written in another form. Files that did not change stay as they are, so that cargo
    builds no more than it must."""
    names = subprocess.run(["git", "ls-files"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.split("\n")
    for name in set(filter(None, names)) - but:
        write(TREE / name, (ROOT / name).read_bytes())
        shutil.copymode(ROOT / name, TREE / name)


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    if not path.exists() or path.read_bytes() != content:
        path.write_bytes(content)


def body_of(text, start, end):
    """The braces of a function's body, from the place where the function begins."""
    depth = 0
    named = re.compile(r"\bfn\s+\w+").search(text, start).end()
    for place in range(named, end):
        if text[place] in "([":
            depth += 1
        elif text[place] in ")]":
            depth -= 1
        elif text[place] == "{" and depth == 0:
            return place, text.rindex("}", place, end) + 1
    raise ValueError(text[start:end])


def switch(changes, files):
    """Writes the changed functions of these files with all their forms. Returns which lines of which file are which change."""
    places = {}
    by_file = {name: [] for name in files}
    for change in changes:
        by_file[change["file"]].append(change)
    for name, of_file in by_file.items():
        text = (ROOT / name).read_text()
        lines = text.splitlines(keepends=True)
        functions = {}
        for change in of_file:
            span = change["function"]["span"]
            functions.setdefault((offset(lines, span["start"]), offset(lines, span["end"])), []).append(change)
        pieces, at = [], 0
        for (start, end), of_function in sorted(functions.items()):
            opens, closes = body_of(text, start, end)
            if opens < at:
                continue
            pieces.append((text[at:opens], None))
            pieces.append((f"{{ match crate::mutant::on({of_function[0]['number']}) {{\n", None))
            for change in of_function:
                change["function_number"] = of_function[0]["number"]
                first, last = (offset(lines, change["span"][edge]) for edge in ("start", "end"))
                changed = text[opens:first] + change["replacement"] + text[last:closes]
                if change["genre"] == "FnValue":
                    changed = "{ " + change["replacement"] + " }"
                pieces.append((f"{change['number']} => {changed}\n", change["number"]))
            pieces.append((f"_ => {text[opens:closes]} }} }}", None))
            at = closes
        pieces.append((text[at:], None))
        line = 1
        for piece, number in pieces:
            next_line = line + piece.count("\n")
            if number:
                places[name, number] = (line, next_line)
            line = next_line
        write(TREE / name, "".join(piece for piece, _ in pieces).encode())
    return places


def build(changes):
    """Builds the tests with all changes that the compiler takes. Returns these, and the programs by their names."""
    write(TREE / "src/mutant.rs", SWITCH.encode())
    declared = "\n#[doc(hidden)]\npub mod mutant;\n"
    write(TREE / "src/lib.rs", ((ROOT / "src/lib.rs").read_text() + declared).encode())
    threads = "\n#[path = \"../../src/mutant.rs\"]\npub mod mutant;\n"
    write(TREE / "tests/loom/main.rs", ((ROOT / "tests/loom/main.rs").read_text() + threads).encode())
    files, kept = {change["file"] for change in changes}, OUTPUT / "refused"
    known = set(kept.read_text().splitlines()) if kept.exists() else set()
    changes = [change for change in changes if change["name"] not in known]
    while True:
        places = switch(changes, files)
        environment = dict(os.environ, CARGO_TARGET_DIR=str(OUTPUT / "target"))
        environment.pop("RUSTC_WORKSPACE_WRAPPER", None)
        command = ["cargo", "test", "--workspace", "--all-features", "--no-run", "--message-format", "json"]
        result = subprocess.run(command, cwd=TREE, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        programs, refused = {}, set()
        for line in result.stdout.splitlines():
            message = json.loads(line)
            made = message["reason"] == "compiler-artifact" and message.get("executable") and message["profile"]["test"]
            if made and message["target"]["kind"] != ["bin"]:
                name = message["target"]["name"]
                programs[name] = (message["executable"], TREE / pathlib.Path(message["manifest_path"]).parent)
            elif message["reason"] == "compiler-message" and message["message"]["level"] == "error":
                refused |= blamed(message["message"], places)
        if result.returncode == 0:
            return changes, programs
        if not refused:
            sys.exit("the tests do not build:\n" + result.stderr[-3000:] + "".join(
                json.loads(line)["message"]["rendered"] for line in result.stdout.splitlines()
                if json.loads(line)["reason"] == "compiler-message")[-6000:])
        known |= {change["name"] for change in changes if change["number"] in refused}
        kept.write_text("\n".join(sorted(known)))
        changes = [change for change in changes if change["number"] not in refused]


def blamed(message, places):
    """The changes in which an error of the compiler lies."""
    found = set()
    spans = list(message["spans"])
    for span in spans:
        while span:
            path = os.path.normpath(TREE / span["file_name"])
            for (name, number), (first, last) in places.items():
                if path.endswith(f"tree/{name}") and first <= span["line_start"] and span["line_end"] <= last:
                    found.add(number)
            span = (span.get("expansion") or {}).get("span")
    return found


def run(program, names, patience, mutant, reached=None):
    """Runs tests of a program until one fails. Returns its name, "timeout", or None if all pass."""
    executable, folder = program["path"], program["folder"]
    environment = dict(os.environ, REDQUORUM_MUTANT=str(mutant), RUST_TEST_THREADS=str(program["threads"]))
    if "/protocol-" in executable:
        environment.setdefault("REDQUORUM_SEEDS", "3000")
    if reached:
        environment["REDQUORUM_REACHED"] = reached
    process = subprocess.Popen([executable, "--exact", *names], cwd=folder, env=environment, text=True, start_new_session=True,
                               stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    verdict = []

    def end():
        verdict.append("timeout")
        kill(process)

    timer = threading.Timer(patience, end)
    timer.start()
    failed = None
    for line in process.stdout:
        found = re.match(r"test (\S+).* \.\.\. .*FAILED|test (\S+) .*FAILED$", line.strip())
        if found and not failed:
            failed = found[1] or found[2]
            kill(process)
    status = process.wait()
    timer.cancel()
    if failed:
        return failed
    if verdict:
        return "timeout"
    return "crash" if status else None


def kill(process):
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass


def trace(programs):
    """Runs each test by itself. Returns those that pass, with the functions that each reaches, and its time."""
    tests = []
    for name, program in programs.items():
        listed = subprocess.run([program["path"], "--list", "--format", "terse"], cwd=program["folder"], text=True,
                                stdout=subprocess.PIPE).stdout
        ignored = subprocess.run([program["path"], "--list", "--format", "terse", "--ignored"], cwd=program["folder"], text=True,
                                 stdout=subprocess.PIPE).stdout
        tests += [(name, line[: -len(": test")]) for line in sorted(set(listed.splitlines()) - set(ignored.splitlines()))
                  if line.endswith(": test")]

    def one(test):
        with tempfile.NamedTemporaryFile() as file:
            began = time.monotonic()
            failed = run(programs[test[0]], [test[1]], 600, 2**32 - 1, file.name)
            took = time.monotonic() - began
            return test, failed, took, sorted({int(line) for line in file.read().split()})

    kept = OUTPUT / "reached.json"
    newest = max(os.path.getmtime(program["path"]) for program in programs.values())
    if kept.exists() and kept.stat().st_mtime > newest:
        return {(program, test): entry for program, test, *entry in json.loads(kept.read_text())}
    found = {}
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        for test, failed, took, reached in pool.map(one, tests):
            if failed:
                print(f"left out, since it fails without a change: {test}")
            else:
                found[test] = (took, reached)
    kept.write_text(json.dumps([[*test, *entry] for test, entry in found.items()]))
    return found


def judge(change, programs, tests, killers, slow):
    """The test that notices a change, or None. Only quick tests, or only slow ones."""
    reaching = [test for test, (_, reached) in tests.items() if change["function_number"] in reached]
    reaching.sort(key=lambda test: (test[0] in SERVERS, -killers.get((change["file"], test), 0), tests[test][0]))
    for name, program in programs.items():
        names = [test for of, test in reaching if of == name and (tests[name, test][0] > SLOW) == slow]
        size = 4 * program["threads"] if name in SERVERS else 1
        for batch in (names[start:start + size] for start in range(0, len(names), size)):
            patience = 10 + 4 * sum(tests[name, test][0] for test in batch) / program["threads"]
            failed = run(program, batch, patience, change["number"])
            if failed:
                # The machine may have been busy. Which of several tests hangs does not matter, but that it hangs again does.
                again = [failed] if (name, failed) in tests else batch
                failed = failed if run(program, again, 2 * patience, change["number"]) else None
            if failed:
                test = failed if (name, failed) in tests else batch[0]
                killers[change["file"], (name, test)] = killers.get((change["file"], (name, test)), 0) + 1
                return f"{name} {test}" + ("" if test == failed else f" ({failed})")
    return None


def main():
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--sample", type=int, help="how many changes to try, drawn at random")
    arguments.add_argument("--seed", type=int, default=1, help="another number draws others")
    arguments.add_argument("--only", help="try only changes whose description has this text")
    arguments.add_argument("paths", nargs="+", metavar="PATH")
    options = arguments.parse_args()

    OUTPUT.mkdir(parents=True, exist_ok=True)
    changes = list_changes(options.paths)
    total = len(changes)
    if options.only:
        changes = [change for change in changes if options.only in change["name"]]
    if options.sample and options.sample < len(changes):
        changes = random.Random(options.seed).sample(changes, options.sample)
        changes.sort(key=lambda change: change["number"])
    for change in changes:
        if not change["asks"]:
            print(f"not tried, since the compiler may run it: {change['name']}")
    copy_tree({change["file"] for change in changes} | {"src/lib.rs", "tests/loom/main.rs"})
    changes, built = build([change for change in changes if change["asks"]])
    # A function inside another one has no form of its own.
    changes = [change for change in changes if "function_number" in change]
    # The protocol's simulations take long, and say little about the layers above it.
    wanted = [name for name in PROGRAMS if name != "protocol" or any("src/protocol" in path for path in options.paths)]
    programs = {name: {"path": built[name][0], "folder": built[name][1], "threads": threads}
                for name, threads in PROGRAMS.items() if name in wanted and name in built}
    print(f"{total} changes, {len(changes)} of them tried")

    tests = trace(programs)
    print(f"{len(tests)} tests, {sum(took for took, _ in tests.values()):.0f} s one after the other", flush=True)
    kept = OUTPUT / "results"
    is_old = not kept.exists() or kept.stat().st_mtime < (OUTPUT / "reached.json").stat().st_mtime
    known = {} if is_old else dict(line.rsplit(" | ", 1) for line in kept.read_text().splitlines())
    killers = {}
    with open(kept, "w" if is_old else "a") as results, concurrent.futures.ThreadPoolExecutor(2) as pool:
        # Slow tests look only at what all quick ones missed.
        for slow in (False, True):
            left = [change for change in changes if change["name"] not in known]
            print(f"{len(left)} left for the {'slow' if slow else 'quick'} tests", flush=True)
            verdicts = {pool.submit(judge, change, programs, tests, killers, slow): change for change in left}
            for verdict in concurrent.futures.as_completed(verdicts):
                name, noticed = verdicts[verdict]["name"], verdict.result()
                if noticed or slow:
                    known[name] = noticed or "missed"
                    print(f"{name} | {known[name]}", file=results, flush=True)
    missed = [change["name"] for change in changes if known[change["name"]] == "missed"]
    print("".join(f"missed: {name}\n" for name in missed), end="")
    print(f"{len(changes)} changes tried, {len(missed)} missed: {100 * len(missed) / max(1, len(changes)):.1f} %")


if __name__ == "__main__":
    main()
