//! Compiles the libraries that the harness preloads into servers.

use std::env;
use std::process::Command;

fn main() {
    compile("backdate.c", "BACKDATE_LIBRARY");
    compile("no_jemalloc.c", "NO_JEMALLOC_LIBRARY");
}

/// Passes the library's path to the harness in `variable`.
fn compile(source: &str, variable: &str) {
    let library =
        format!("{}/{}", env::var("OUT_DIR").expect("cargo sets OUT_DIR"), source.replace(".c", ".so"));
    println!("cargo::rerun-if-changed={source}");
    println!("cargo::rustc-env={variable}={library}");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        let flags = ["-shared", "-fPIC", "-O2", "-Wall", "-Werror", source, "-o", &library];
        let status = Command::new(env::var_os("CC").unwrap_or("cc".into())).args(flags).status();
        assert!(status.expect("a C compiler").success(), "{source} does not compile");
    }
}
