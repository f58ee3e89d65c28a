//! Compiles `backdate.c` into a library that the harness preloads into servers.

use std::env;
use std::process::Command;

fn main() {
    let library = format!("{}/backdate.so", env::var("OUT_DIR").expect("cargo sets OUT_DIR"));
    println!("cargo::rerun-if-changed=backdate.c");
    println!("cargo::rustc-env=BACKDATE_LIBRARY={library}");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        let flags = ["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "backdate.c", "-o", &library];
        let status = Command::new(env::var_os("CC").unwrap_or("cc".into())).args(flags).status();
        assert!(status.expect("a C compiler").success(), "backdate.c does not compile");
    }
}
