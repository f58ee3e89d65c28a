#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| redquorum::node::fuzz::address(input));
