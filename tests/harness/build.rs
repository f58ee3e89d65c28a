//! Compiles the libraries that tests preload into servers and the CLI, and a program that logs
//! signals.

use std::env;
use std::process::Command;

const LIBRARY: &[&str] = &["-shared", "-fPIC"];

fn main() {
    compile("backdate.c", LIBRARY, "backdate.so", "BACKDATE_LIBRARY");
    compile("no_jemalloc.c", LIBRARY, "no_jemalloc.so", "NO_JEMALLOC_LIBRARY");
    compile("stop_at_tty.c", LIBRARY, "stop_at_tty.so", "STOP_AT_TTY_LIBRARY");
    compile("signal_log.c", &[], "signal_log", "SIGNAL_LOG_PROGRAM");
}

/// Passes the output's path to the harness in `variable`.
fn compile(source: &str, kind: &[&str], output: &str, variable: &str) {
    let output = format!("{}/{output}", env::var("OUT_DIR").expect("cargo sets OUT_DIR"));
    println!("cargo::rerun-if-changed={source}");
    println!("cargo::rustc-env={variable}={output}");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        let flags = ["-O2", "-Wall", "-Werror", source, "-o", &output];
        let status =
            Command::new(env::var_os("CC").unwrap_or("cc".into())).args(kind).args(flags).status();
        assert!(status.expect("a C compiler").success(), "{source} does not compile");
    }
}
