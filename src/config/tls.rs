//! Root and client certificates, parsed and checked once.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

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
        let identity = CertifiedKey::from_der(chain, key, &Self::crypto())
            .map_err(|error| format!("the client certificate and key cannot be used together: {error}"))?;
        self.identity = Some(Arc::new(identity));
        Ok(())
    }

    /// The process's cryptography provider; ring unless another was installed. The `redis` crate panics if several are compiled
    /// in and none is installed.
    pub(crate) fn crypto() -> Arc<CryptoProvider> {
        CryptoProvider::get_default().cloned().unwrap_or_else(|| {
            let _ = ring::default_provider().install_default();
            Arc::new(ring::default_provider())
        })
    }
}

fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
    CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok().filter(|found| !found.is_empty())
}
