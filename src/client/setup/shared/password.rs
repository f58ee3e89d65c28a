//! A password that another program may rotate in its file.

use std::path::PathBuf;
use std::{fs, io};

use redis::ConnectionInfo;

use crate::client::RedlockBuilder;
use crate::config::Credentials;
use crate::config::input::read_text;

#[derive(Clone)]
pub struct PasswordFile {
    pub path: PathBuf,
}

impl PasswordFile {
    /// Fails unless the file currently contains a password.
    pub fn open(path: PathBuf) -> Result<Self, String> {
        let file = Self { path };
        // The path is not shown: it may be the password itself, given by mistake.
        file.read().map_err(|error| format!("the password file cannot be used: {error}"))?;
        Ok(file)
    }

    /// Makes the client read the file for each new connection.
    pub fn configure(&self, builder: RedlockBuilder) -> RedlockBuilder {
        let file = self.clone();
        builder.credentials_provider(move |_node| {
            let file = file.clone();
            // A hung disk must not stall the thread that renews the lock.
            async move {
                tokio::task::spawn_blocking(move || file.read()).await?.map(Credentials::password)
            }
        })
    }

    /// Adds the current password to `info`, for connections that bypass the library. If the file
    /// has become unreadable, the password is empty and the login fails.
    pub fn attach(&self, info: ConnectionInfo) -> ConnectionInfo {
        let settings = info.redis_settings().clone().set_password(self.read().unwrap_or_default());
        info.set_redis_settings(settings)
    }

    fn read(&self) -> io::Result<String> {
        if !fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::other(
                "it must be a regular file, because it is read for each connection",
            ));
        }
        let text = read_text(&self.path)?;
        let (line, rest) = text.split_once('\n').unwrap_or((&text, ""));
        let password = line.trim_end_matches('\r');
        if password.is_empty() || !rest.trim().is_empty() {
            return Err(io::Error::other("expected one line with the password"));
        }
        Ok(password.to_owned())
    }
}
