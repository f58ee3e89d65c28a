//! The README's program, as `build.rs` has extracted it.

include!(concat!(env!("OUT_DIR"), "/readme.rs"));
