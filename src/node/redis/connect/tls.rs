//! The TLS handshake, by rustls.

use std::io;
use std::sync::{Arc, Once};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::blocking::Blocking;
use crate::config::TlsOptions;

/// Makes TLS connections to one server.
#[derive(Debug, Default)]
pub(super) struct Tls {
    platform_roots: Blocking<RootCertStore>,
}

impl Tls {
    /// Begins TLS. Unless `insecure`, the server must prove its name. The platform's roots are read each time, because they may
    /// have been replaced.
    pub(super) async fn connect(
        &mut self,
        host: &str,
        stream: TcpStream,
        options: &TlsOptions,
        insecure: bool,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| invalid("the host is no name that a certificate can have"))?;
        let crypto = TlsOptions::crypto().map_err(invalid)?;
        let verifier = AnyCertificate(crypto.signature_verification_algorithms);
        let config = ClientConfig::builder_with_provider(crypto)
            .with_safe_default_protocol_versions()
            .map_err(invalid)?;
        let config = match &options.roots {
            _ if insecure => config.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
            Some(roots) => config.with_root_certificates(roots.clone()),
            None => config.with_root_certificates(self.platform_roots.run("redquorum-roots", roots).await?),
        };
        let config = match options.identity.as_deref() {
            Some(identity) => {
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())))
            }
            None => config.with_no_client_auth(),
        };
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
            let cause = error.get_ref().and_then(|inner| TlsOptions::explain(inner.downcast_ref()?));
            cause.map_or(error, invalid)
        })
    }
}

/// Prepares for a connection that the `redis` crate makes. That uses the process-wide provider, and panics if none is installed
/// and rustls has several or none to choose from.
pub(super) fn install_provider() -> io::Result<()> {
    let _already_installed = Arc::unwrap_or_clone(TlsOptions::crypto().map_err(invalid)?).install_default();
    Ok(())
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why.to_string())
}

/// The platform's roots, as far as they can be read. Some platforms have old or broken ones among hundreds, and a server that
/// needs such a root is refused anyway.
fn roots() -> io::Result<RootCertStore> {
    static SAID: Once = Once::new();
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (_, unusable) = roots.add_parsable_certificates(found.certs);
    let trouble = found.errors.first().map(ToString::to_string);
    if roots.is_empty() {
        let why = trouble.unwrap_or_else(|| "there are none".into());
        return Err(invalid(format!("the platform's root certificates cannot be read: {why}")));
    }
    if unusable > 0 || trouble.is_some() {
        let unread = found.errors.len();
        SAID.call_once(|| {
            tracing::warn!(unusable, unread, ?trouble, "some root certificates of the platform are not used");
        });
    }
    Ok(roots)
}

/// For `#insecure`: accepts any certificate whose key the server has.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
