//! Extracts the README's program.

use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=../../README.md");
    let readme = fs::read_to_string("../../README.md").expect("the README");
    let block =
        readme.split("```").find(|block| block.starts_with("rust") && block.contains("fn main"));
    let (_language, program) =
        block.and_then(|block| block.split_once('\n')).expect("a program in the README");

    let folder = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&folder).join("readme.rs"), program).expect("write the program");
}
