//! The JSON interface. Fields and events may be added, but never renamed or removed.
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
