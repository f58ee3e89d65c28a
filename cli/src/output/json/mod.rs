//! The JSON interface. Fields and events may be added, but never renamed or removed.
//!
//! After a change, run `redquorum schema > docs/cli.schema.json`.

mod events;
mod load;
mod results;
mod schema;

pub use events::Event;
pub use load::*;
pub use results::*;
pub use schema::schema;
