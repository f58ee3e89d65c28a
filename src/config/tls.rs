//! Root and client certificates, parsed and checked once.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, CertificateError, Error, RootCertStore};

/// The certificates of a client. Errors never quote the input, which may hold a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsOptions {
    /// `None` for the platform's.
    pub(crate) roots: Option<Arc<RootCertStore>>,
    pub(crate) identity: Option<Arc<CertifiedKey>>,
}

impl TlsOptions {
    pub(crate) fn add_roots(&mut self, pem: &[u8]) -> Result<(), String> {
        let roots = Arc::make_mut(self.roots.get_or_insert_with(|| Arc::new(RootCertStore::empty())));
        for root in certificates(pem).ok_or("the root certificates are not certificates in PEM format")? {
            roots.add(root).map_err(|error| format!("a root certificate cannot be used: {error}"))?;
        }
        Ok(())
    }

    pub(crate) fn set_identity(&mut self, chain: &[u8], key: &[u8]) -> Result<(), String> {
        let chain = certificates(chain).ok_or("the client certificate is not a certificate in PEM format")?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| "the client key is not an unencrypted private key in PEM format")?;
        let identity = CertifiedKey::from_der(chain, key, &*Self::crypto()?).map_err(|error| {
            match Self::explain(&error) {
                Some(cause) => format!("the client certificate cannot be used: {cause}"),
                None => format!("the client certificate and key cannot be used together: {error}"),
            }
        })?;
        self.identity = Some(Arc::new(identity));
        Ok(())
    }

    /// The provider that the application has installed, or else the one of this crate's features. Installs none: that choice is
    /// the application's.
    pub(crate) fn crypto() -> Result<Arc<CryptoProvider>, String> {
        let provider = CryptoProvider::get_default().cloned();
        #[cfg(feature = "tls-isolated")]
        #[allow(deprecated, reason = "newer rustls discourages ring, but `tls` was released with it")]
        let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::ring::default_provider())));
        #[cfg(feature = "tls-aws-lc-rs")]
        let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::aws_lc_rs::default_provider())));
        provider.ok_or_else(|| {
            "rustls has no cryptography provider: call CryptoProvider::install_default first".into()
        })
    }

    /// The cause and the fix for certificates that OpenSSL accepts and rustls does not.
    pub(crate) fn explain(error: &Error) -> Option<&'static str> {
        match error {
            // rustls passes these on as an opaque error of its verifier.
            Error::InvalidCertificate(CertificateError::Other(other)) => match format!("{other:?}") {
                name if name.contains("UnsupportedCertVersion") => {
                    Some("the certificate is X.509 version 1; issue one with a subjectAltName extension")
                }
                name if name.contains("CaUsedAsEndEntity") => {
                    Some("the server presents a CA certificate; issue one with basicConstraints CA:FALSE")
                }
                _ => None,
            },
            Error::AlertReceived(AlertDescription::HandshakeFailure) => Some(
                "the TLS handshake failed: the server demands a client certificate, or has a key type or cipher suites that the client lacks",
            ),
            _ => None,
        }
    }
}

fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
    CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok().filter(|found| !found.is_empty())
}
