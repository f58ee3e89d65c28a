//! Root certificates that the caller names, in place of the system's.

use std::path::{Path, PathBuf};

use redis::ConnectionInfo;
use redquorum::{BuildError, IntoNode, NodeAddress};

use super::input::read_bytes;
use crate::exit::{CONFIG, Failure};

/// A file of root certificates.
#[derive(Clone, Debug)]
pub struct Roots {
    pub path: PathBuf,
    #[cfg(feature = "tls")]
    certificates: redis::TlsCertificates,
}

impl Roots {
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let cannot = |why: String| {
            Failure::new(
                CONFIG,
                "config",
                format!("the root certificates {} cannot be used: {why}", path.display()),
            )
            .next("name a PEM file with --tls-roots, REDQUORUM_TLS_ROOTS or `tls-roots`")
        };
        let text = read_bytes(path).map_err(|error| cannot(error.to_string()))?;
        let begin = b"-----BEGIN CERTIFICATE-----";
        if !text.windows(begin.len()).any(|part| part == begin) {
            return Err(cannot("it has no certificate in PEM form".to_owned()));
        }
        let roots = Self {
            // A command that is offered must work in any directory.
            path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
            #[cfg(feature = "tls")]
            certificates: redis::TlsCertificates { client_tls: None, root_cert: Some(text) },
        };
        #[cfg(feature = "tls")]
        redis::Client::build_with_tls("rediss://localhost", roots.certificates.clone())
            .map_err(|error| cannot(error.to_string()))?;
        Ok(roots)
    }

    /// The same server, if it proves its name by one of these roots. What is reached without TLS stays as it is.
    pub fn of(&self, info: ConnectionInfo) -> ConnectionInfo {
        #[cfg(feature = "tls")]
        if matches!(info.addr(), redis::ConnectionAddr::TcpTls { .. })
            && let Ok(client) = redis::Client::build_with_tls(info.clone(), self.certificates.clone())
        {
            return client.get_connection_info().clone();
        }
        info
    }
}

/// The address of a node, as the caller wrote it, with the roots to trust.
#[derive(Clone, Copy, Debug)]
pub struct Trusting<'a>(pub &'a NodeAddress, pub Option<&'a Roots>);

impl IntoNode for Trusting<'_> {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        let Self(url, roots) = self;
        // The library has the words for an address that is wrong.
        match roots.and_then(|roots| Some(roots.of(url.connection_info()?))) {
            Some(info) => info.into_node(),
            None => url.into_node(),
        }
    }
}
