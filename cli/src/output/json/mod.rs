//! The JSON interface. Scripts depend on its names, so `make compat` compares them with the
//! previous release's.
//!
//! After a change, run `redquorum schema > docs/cli.schema.json`.

mod bench;
mod events;
mod results;
mod schema;

pub use bench::*;
pub use events::*;
pub use results::*;
pub use schema::schema;
