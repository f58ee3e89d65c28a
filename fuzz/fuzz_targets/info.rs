#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| redquorum::node::fuzz::info(input));
