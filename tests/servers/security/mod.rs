//! ACL permissions, credentials, TLS, and keeping passwords out of all output.

pub mod access;
mod credentials;
mod secrets;
mod tls;
