//! Root certificates and the client certificate, for rediss:// nodes.

use std::path::{Path, PathBuf};

use redquorum::RedlockBuilder;

use super::input::{read_bytes, unusable};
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
            return Err(unusable(path, format!("it has no {} in PEM format", label.to_lowercase())));
        }
        Ok(Self {
            path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
            #[cfg(feature = "tls")]
            contents,
        })
    }
}

#[derive(Clone)]
pub struct Tls {
    pub roots: Option<PemFile>,
    pub cert: Option<PemFile>,
    pub key: Option<PemFile>,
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
        let read = |path: Option<&PathBuf>, label| path.map(|path| PemFile::read(path, label)).transpose();
        let tls = Self {
            roots: read(roots.as_ref(), "CERTIFICATE")?,
            cert: read(cert.as_ref(), "CERTIFICATE")?,
            key: read(key.as_ref().or(cert.as_ref()), "PRIVATE KEY")
                .map_err(|failure| failure.next("name the private key with --tls-key"))?,
        };
        // Building a client validates the files without connecting. The parser's message is not shown, because it may
        // quote a line of the private key.
        #[cfg(feature = "tls")]
        redis::Client::build_with_tls("rediss://localhost", tls.certificates()).map_err(|_| {
            Failure::config("the file of tls-roots, tls-cert or tls-key is damaged, or the key is encrypted")
        })?;
        Ok(tls)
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
    pub fn configure(&self, mut builder: RedlockBuilder) -> RedlockBuilder {
        let redis::TlsCertificates { root_cert, client_tls } = self.certificates();
        if let Some(roots) = root_cert {
            builder = builder.tls_root_certificates(roots);
        }
        if let Some(client) = client_tls {
            builder = builder.tls_client_certificate(client.client_cert, client.client_key);
        }
        builder
    }

    fn certificates(&self) -> redis::TlsCertificates {
        let [root_cert, cert, key] =
            [&self.roots, &self.cert, &self.key].map(|file| Some(file.as_ref()?.contents.clone()));
        let client_tls =
            cert.zip(key).map(|(client_cert, client_key)| redis::ClientTlsConfig { client_cert, client_key });
        redis::TlsCertificates { root_cert, client_tls }
    }
}

#[cfg(not(feature = "tls"))]
impl Tls {
    pub fn configure(&self, builder: RedlockBuilder) -> RedlockBuilder {
        builder
    }
}
