//! Set-ups that would give two holders, repeat a job or leak a password, and healthy ones that look
//! like them. A case passes no opt-out that it does not name.

mod common_node;
mod group_delay;
mod job_records;
mod migration_tools;
mod plain_login;
