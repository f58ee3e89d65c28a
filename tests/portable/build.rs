//! Extracts the README's program, and makes it take its nodes from the environment.

use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=../../README.md");
    let readme = fs::read_to_string("../../README.md").expect("the README");
    let block = readme.split("```").find(|block| block.starts_with("rust") && block.contains("fn main"));
    let (_language, program) =
        block.and_then(|block| block.split_once('\n')).expect("a program in the README");
    let nodes = program.split('"').find(|literal| literal.contains("127.0.0.1:7101")).expect("its nodes");

    let program = program.replace(&format!("\"{nodes}\""), "std::env::var(\"REDQUORUM_TEST_NODES\")?");
    let folder = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&folder).join("readme.rs"), program).expect("write the program");
}
