//! Runs a test in its own process, for tests of process-wide state such as memory use.

use std::process::{Command, Output};
use std::{env, io};

/// Set to the test's name in the child process.
const INSIDE: &str = "REDQUORUM_TEST_ALONE";

/// Returns true in the test's own process. Otherwise reruns the test in one, panics if it fails
/// there, and returns false.
///
/// `name` is the test's full path, including its modules.
#[track_caller]
pub fn alone(name: &str) -> bool {
    if is_alone(name) {
        return true;
    }
    rerun_alone(name, &[]);
    false
}

/// Whether this process is the one that [`rerun_alone`] has started for this test.
pub fn is_alone(name: &str) -> bool {
    env::var_os(INSIDE).is_some_and(|inside| inside == name)
}

/// Reruns a test in its own process, with these environment variables. Panics if it fails there.
#[track_caller]
pub fn rerun_alone(name: &str, variables: &[(&str, &str)]) {
    let mut program = Command::new(env::current_exe().expect("this program"));
    program.env(INSIDE, name).envs(variables.iter().copied());
    assert_passed(&rerun(&mut program, name).expect("run this program again"), name);
}

/// Runs only the test `name`. The arguments of `command` must end with this test program.
pub(crate) fn rerun(command: &mut Command, name: &str) -> io::Result<Output> {
    command.args(["--exact", name, "--include-ignored", "--nocapture"]).output()
}

/// Checks the result of [`rerun`], and repeats what the test printed.
#[track_caller]
pub(crate) fn assert_passed(output: &Output, name: &str) {
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    let is_summary =
        |line: &&str| line.starts_with("test ") || line.starts_with("running ") || line.is_empty();
    out.lines().filter(|line| !is_summary(line)).for_each(|line| println!("{line}"));
    assert!(output.status.success(), "failed in a process of its own:\n{out}\n{err}");
    assert!(out.contains("test result: ok. 1 passed"), "there is no test {name}:\n{out}");
}
