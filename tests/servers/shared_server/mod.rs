//! The client does no harm to a server that also holds an application's data.

mod application_keys;
mod loading;
mod other_database;
