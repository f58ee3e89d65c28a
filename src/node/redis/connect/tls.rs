//! The TLS handshake, by rustls.

use std::io;
use std::sync::{Arc, Once};

use futures::future::join;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{
    AlertDescription as Alert, ClientConfig, DigitallySignedStruct, Error, InvalidMessage,
    RootCertStore, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::blocking::Blocking;
use crate::config::TlsOptions;
use crate::node::redis::address::Address;
use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// Makes TLS connections to one server.
#[derive(Debug, Default)]
pub(super) struct Tls {
    platform_roots: Blocking<RootCertStore>,
    /// The address's `tls_name`. If it has one, no other name counts.
    fixed_name: Option<String>,
    /// The host names of a replicated group's seeds. A member's certificate may be for any of them.
    seed_names: Vec<ServerName<'static>>,
}

impl Tls {
    pub(super) fn for_node(address: &Address) -> Self {
        if let Some(name) = address.tls_name() {
            return Self { fixed_name: Some(name.to_owned()), ..Self::default() };
        }
        let seeds = address.topology().discovery.iter().flat_map(|discovery| &discovery.seeds);
        let names = seeds.filter_map(|seed| ServerName::try_from(seed.host.clone()).ok());
        let seed_names = names.filter(|name| matches!(name, ServerName::DnsName(_))).collect();
        Self { seed_names, ..Self::default() }
    }

    /// Performs the TLS handshake, and verifies the server's certificate unless `insecure` is set.
    /// Certificate files and the platform's roots are reloaded each time, because they may have
    /// changed.
    pub(super) async fn connect(
        &mut self,
        host: &str,
        stream: TcpStream,
        options: &TlsOptions,
        insecure: bool,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(self.fixed_name.as_deref().unwrap_or(host).to_owned())
            .map_err(|_| {
                invalid(
                    "the host is neither a valid DNS name nor an IP address, so TLS cannot verify \
                     it",
                )
            })?;
        let crypto = TlsOptions::crypto().map_err(invalid)?;
        let algorithms = crypto.signature_verification_algorithms;
        let config = ClientConfig::builder_with_provider(crypto)
            .with_safe_default_protocol_versions()
            .map_err(invalid)?;

        let (private_roots, identity) = join(options.roots(), options.identity()).await;
        let roots = match private_roots {
            _ if insecure => None,
            Some(roots) => Some(Arc::new(roots)),
            None => Some(Arc::new(self.platform_roots.run("redquorum-roots", roots).await?)),
        };
        let config = match roots {
            Some(roots) if self.seed_names.is_empty() || matches!(name, ServerName::DnsName(_)) => {
                config.with_root_certificates(roots)
            }
            roots => {
                let verifier = Verifier { algorithms, roots, seed_names: self.seed_names.clone() };
                config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
        };

        let config = match identity {
            Some(identity) => {
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => config.with_no_client_auth(),
        };

        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
            let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
                return error;
            };
            match TlsOptions::explain(inner) {
                Some(cause) => io::Error::new(
                    io::ErrorKind::InvalidInput,
                    ServerMessage::new(fault(inner), cause),
                ),
                None => error,
            }
        })
    }
}

/// What an error of rustls says about the server.
pub(crate) fn fault(error: &Error) -> NodeFault {
    use rustls::CertificateError::*;
    match error {
        Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => NodeFault::CertificateName,
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }) => {
            NodeFault::CertificateDate
        }
        Error::InvalidCertificate(_) => NodeFault::ServerCertificate,
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => NodeFault::NotTls,
        Error::AlertReceived(Alert::UnrecognisedName) => NodeFault::UnknownTlsName,
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate
            // OpenSSL's alerts for a certificate with a wrong signature, and for a missing one in
            // TLS 1.2.
            | Alert::DecryptError
            | Alert::HandshakeFailure,
        ) => NodeFault::ClientCertificate,
        _ => NodeFault::Other,
    }
}

/// Installs a process-wide crypto provider if there is none. The `redis` crate's own TLS code
/// panics without one, unless exactly one provider is compiled in.
pub(super) fn install_provider() -> io::Result<()> {
    let _already_installed =
        Arc::unwrap_or_clone(TlsOptions::crypto().map_err(invalid)?).install_default();
    Ok(())
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why.to_string())
}

/// Loads the platform's root certificates. Unusable ones are skipped with a warning, because some
/// platforms ship a few broken ones among hundreds.
fn roots() -> io::Result<RootCertStore> {
    static WARNED: Once = Once::new();
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (_, unusable) = roots.add_parsable_certificates(found.certs);
    let first_error = found.errors.first().map(ToString::to_string);
    if roots.is_empty() {
        let why = first_error.unwrap_or_else(|| "there are none".into());
        return Err(invalid(format!("the platform's root certificates cannot be read: {why}")));
    }
    if unusable > 0 || first_error.is_some() {
        let unread = found.errors.len();
        WARNED.call_once(|| {
            tracing::warn!(
                unusable, unread, trouble = ?first_error,
                "some root certificates of the platform are not used"
            );
        });
    }
    Ok(roots)
}

/// A certificate verifier for the two cases that the default one cannot handle: `#insecure`
/// addresses, and group members that are announced by IP address. Such a member may present a
/// certificate for a seed's host name, since certificates rarely list IP addresses and the seeds
/// are trusted to name the primary.
#[derive(Debug)]
struct Verifier {
    algorithms: WebPkiSupportedAlgorithms,
    /// `None` skips certificate validation. The handshake signatures are still checked.
    roots: Option<Arc<RootCertStore>>,
    seed_names: Vec<ServerName<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let certificate = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            if !self.seed_names.iter().any(|seed| verify_server_name(&certificate, seed).is_ok()) {
                verify_server_name(&certificate, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
