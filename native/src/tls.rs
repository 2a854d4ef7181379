//! TLS settings from PEM. Both sides may also pin certificates of their peers.

use std::sync::Arc;

use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use crate::chains;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// This side's certificate, private key and trusted CAs, as PEM. An absent part is empty.
pub struct Identity<'a> {
    pub cert: &'a [u8],
    pub key: &'a [u8],
    pub ca: &'a [u8],
}

/// Whether a server asks its clients for a certificate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClientAuth {
    None,
    /// Asks for a certificate but accepts every client. The caller must ignore certificates that it has not pinned: they are unverified.
    Recognize,
    Request,
    Require,
}

pub fn client(identity: &Identity<'_>, alpn: &str, pins: Vec<Pin>) -> Result<quinn_proto::ClientConfig, Failure> {
    let provider = provider();
    let authorities = WebPkiServerVerifier::builder_with_provider(roots(identity.ca)?, Arc::clone(&provider)).build()?;
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier { authorities, pins }));
    let mut config = if identity.cert.is_empty() {
        builder.with_no_client_auth()
    } else {
        builder.with_client_auth_cert(certificates(identity.cert)?, PrivateKeyDer::from_pem_slice(identity.key)?)?
    };
    config.alpn_protocols = vec![alpn.into()];
    config.resumption = Resumption::in_memory_sessions(SESSIONS);
    config.enable_early_data = true;
    Ok(quinn_proto::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config)?)))
}

pub fn server(identity: &Identity<'_>, alpn: &str, client_auth: ClientAuth, pins: Vec<Pin>) -> Result<quinn_proto::ServerConfig, Failure> {
    let provider = provider();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&[&rustls::version::TLS13])?;
    let builder = if client_auth == ClientAuth::None {
        builder.with_no_client_auth()
    } else {
        let verifier = WebPkiClientVerifier::builder_with_provider(roots(identity.ca)?, provider);
        let verifier = if client_auth == ClientAuth::Require { verifier } else { verifier.allow_unauthenticated() };
        builder.with_client_cert_verifier(Arc::new(ClientVerifier { authorities: verifier.build()?, pins, client_auth }))
    };
    let mut config = builder.with_single_cert(certificates(identity.cert)?, PrivateKeyDer::from_pem_slice(identity.key)?)?;
    config.alpn_protocols = vec![alpn.into()];
    // Sessions are stored at the server and each ticket can be used only once, so that early data cannot be replayed.
    config.session_storage = ServerSessionMemoryCache::new(SESSIONS);
    config.max_early_data_size = u32::MAX;
    Ok(quinn_proto::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(config)?)))
}

/// Uses `ring`, which builds on every platform without extra tools. It is deprecated only because it has no post-quantum key
/// exchange.
#[allow(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    use rustls::crypto::ring::{cipher_suite, default_provider, kx_group};
    // P-384 is left out, because with it a single datagram could cost a server more than a millisecond of CPU time.
    let mut provider = CryptoProvider { kx_groups: vec![kx_group::X25519, kx_group::SECP256R1], ..default_provider() };
    // Prefers AES-128, which is as strong as the key exchange and faster than AES-256.
    provider.cipher_suites.sort_by_key(|&suite| suite != cipher_suite::TLS13_AES_128_GCM_SHA256);
    provider.signature_verification_algorithms.all = chains::remembering(provider.signature_verification_algorithms.all);
    Arc::new(provider)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Failure> {
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}

fn roots(pem: &[u8]) -> Result<Arc<RootCertStore>, Failure> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates(pem)?);
    Ok(Arc::new(store))
}

/// A pinned certificate. It is trusted during its validity period, whoever signed it.
#[derive(Debug)]
pub struct Pin {
    pub der: Vec<u8>,
    /// Milliseconds since 1970.
    pub valid_from: f64,
    pub valid_to: f64,
    /// A self-signed certificate is trusted without checking the server name.
    pub is_self_signed: bool,
}

impl Pin {
    fn check_dates(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now_ms = now.as_secs() as f64 * 1000.0;
        if now_ms < self.valid_from {
            return Err(CertificateError::NotValidYet);
        }
        if now_ms > self.valid_to { Err(CertificateError::Expired) } else { Ok(()) }
    }
}

/// The methods that both verifiers leave to their `authorities`.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.authorities.verify_tls12_signature(message, cert, dss)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.authorities.verify_tls13_signature(message, cert, dss)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.authorities.supported_verify_schemes()
        }
    };
}

/// Trusts what the authorities signed, and pinned certificates.
#[derive(Debug)]
struct ServerVerifier {
    authorities: Arc<WebPkiServerVerifier>,
    pins: Vec<Pin>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(pin) = self.pins.iter().find(|pin| pin.der == certificate.as_ref()) else {
            return chains::search(intermediates, |few| {
                self.authorities.verify_server_cert(certificate, few, server_name, ocsp_response, now)
            });
        };
        pin.check_dates(now)?;
        if !pin.is_self_signed {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(certificate)?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    delegate_signatures!();
}

/// Trusts what the authorities signed, and pinned certificates.
#[derive(Debug)]
struct ClientVerifier {
    authorities: Arc<dyn ClientCertVerifier>,
    pins: Vec<Pin>,
    client_auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match self.pins.iter().find(|pin| pin.der == certificate.as_ref()) {
            Some(pin) => pin.check_dates(now)?,
            None if self.client_auth == ClientAuth::Recognize => {}
            None => return chains::search(intermediates, |few| self.authorities.verify_client_cert(certificate, few, now)),
        }
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.authorities.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.root_hint_subjects()
    }

    delegate_signatures!();
}

/// The number of TLS sessions that are kept for resumption. Each takes about a kilobyte.
const SESSIONS: usize = 4_096;
