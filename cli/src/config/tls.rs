//! Root certificates and the client certificate, for rediss:// nodes.

use std::path::{Path, PathBuf};

use redquorum::shared_settings::read_bytes;
use redquorum::{Redlock, RedlockBuilder};

use super::input::unusable;
use crate::exit::Failure;
use crate::output::format::shell_quote;

#[derive(Clone)]
pub struct PemFile {
    /// Absolute, so that a suggested command works in any directory.
    pub path: PathBuf,
    #[cfg(feature = "tls")]
    contents: Vec<u8>,
}

impl PemFile {
    fn read(path: &Path, label: &str) -> Result<Self, Failure> {
        let contents = read_bytes(path).map_err(|error| unusable(path, error))?;
        if !String::from_utf8_lossy(&contents).contains(&format!("{label}-----")) {
            return Err(unusable(
                path,
                format!("it has no {} in PEM format", label.to_lowercase()),
            ));
        }
        Ok(Self {
            path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
            #[cfg(feature = "tls")]
            contents,
        })
    }

    /// Whether the file can be read again. A pipe such as `<(vault …)` cannot, and on some systems
    /// no inherited descriptor can.
    #[cfg(feature = "tls")]
    fn is_rereadable(&self) -> bool {
        self.path.is_file()
            && !self.path.starts_with("/dev/fd")
            && !self.path.starts_with("/dev/stdin")
    }
}

#[derive(Clone)]
pub struct Tls {
    pub roots: Option<PemFile>,
    pub cert: Option<PemFile>,
    pub key: Option<PemFile>,
    /// Made once, so that all clients of a command share the files' last good contents.
    builder: RedlockBuilder,
}

impl Tls {
    /// Without a key file, the key is expected in the certificate's file.
    pub fn read(
        roots: Option<PathBuf>,
        cert: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        if key.is_some() && cert.is_none() {
            return Err(Failure::config("tls-key is set without tls-cert"));
        }
        let read =
            |path: Option<&PathBuf>, label| path.map(|path| PemFile::read(path, label)).transpose();
        let tls = Self {
            roots: read(roots.as_ref(), "CERTIFICATE")?,
            cert: read(cert.as_ref(), "CERTIFICATE")?,
            key: read(key.as_ref().or(cert.as_ref()), "PRIVATE KEY")
                .map_err(|failure| failure.next("name the private key with --tls-key"))?,
            builder: Redlock::builder(),
        };
        #[cfg(feature = "tls")]
        let tls = tls.with_certificates();
        tls.builder.check_inputs()?;
        Ok(tls)
    }

    /// A client builder with these certificates, and no other setting.
    pub fn builder(&self) -> RedlockBuilder {
        self.builder.clone()
    }

    /// The same files as flags of `redis-cli`.
    pub fn cli_flags(&self) -> String {
        let files = [("cacert", &self.roots), ("cert", &self.cert), ("key", &self.key)].into_iter();
        files
            .filter_map(|(flag, file)| {
                Some(format!(" --{flag} {}", shell_quote(&file.as_ref()?.path.to_string_lossy())))
            })
            .collect()
    }
}

#[cfg(feature = "tls")]
impl Tls {
    fn with_certificates(mut self) -> Self {
        if let Some(roots) = &self.roots {
            self.builder = if roots.is_rereadable() {
                self.builder.tls_root_certificates_file(&roots.path)
            } else {
                self.builder.tls_root_certificates(roots.contents.clone())
            };
        }
        if let (Some(cert), Some(key)) = (&self.cert, &self.key) {
            self.builder = if cert.is_rereadable() && key.is_rereadable() {
                self.builder.tls_client_certificate_files(&cert.path, &key.path)
            } else {
                self.builder.tls_client_certificate(cert.contents.clone(), key.contents.clone())
            };
        }
        self
    }
}
