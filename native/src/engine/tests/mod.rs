//! The tests of the engine, and what they share. Nothing in this folder is part of a binary.

mod pair;
mod patch;

use quinn_proto::Side;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::*;
use crate::tls::{self, ClientAuth, Identity, Pin};

fn serve(server: &mut Engine) {
    let identity = Identity { cert: PEM, key: PEM, ca: PEM };
    let mut config = tls::server(&identity, ALPN, ClientAuth::None).expect("a server");
    config.transport_config(transport(Side::Server, 30_000, 1_452));
    server.serve(config, 10, 512 << 20);
}

fn client_config() -> ClientConfig {
    let der = CertificateDer::from_pem_slice(PEM).expect("a certificate").to_vec();
    let pins = vec![Pin { der, valid_from: 0.0, valid_to: f64::MAX }];
    let mut config = tls::client(&Identity { cert: &[], key: &[], ca: PEM }, ALPN, pins).expect("a client");
    config.transport_config(transport(Side::Client, 30_000, 1_452));
    config
}

fn bind() -> Engine {
    Engine::bind(ANY_PORT, false, None).expect("a free port")
}

fn bind_server() -> Engine {
    Engine::bind(ANY_PORT, false, Some(b"secret")).expect("a free port")
}

const CONNECTION: u32 = 1;
const ALPN: &str = "test/1";
const ANY_PORT: SocketAddr = SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, 0));

/// Made for these tests: a certificate for `localhost`, and its key.
const PEM: &[u8] = b"\
-----BEGIN CERTIFICATE-----
MIIBkTCCATegAwIBAgITMnN1nQ19dBlQMKcOvCf/NMl7oTAKBggqhkjOPQQDAjAU
MRIwEAYDVQQDDAlsb2NhbGhvc3QwIBcNMjYxMjE3MjAzOTI4WhgPMjEyNjExMjMy
MDM5MjhaMBQxEjAQBgNVBAMMCWxvY2FsaG9zdDBZMBMGByqGSM49AgEGCCqGSM49
AwEHA0IABFLTfKz9nNFTF4XvOT5YMz+WCbriQqUIeG9SF/ebrB4veuyy57HfsLQ4
24OS5GMKxODQmCTIoznmW9GN5t/EcUijZjBkMB0GA1UdDgQWBBS33Cy76xeQ+SdV
HxEd/VmCFV/+7DAfBgNVHSMEGDAWgBS33Cy76xeQ+SdVHxEd/VmCFV/+7DAUBgNV
HREEDTALgglsb2NhbGhvc3QwDAYDVR0TAQH/BAIwADAKBggqhkjOPQQDAgNIADBF
AiB0EaaLLb7GbNJWFG69p8hC61ZSHxzDHJQLvMysMq0HBQIhAIO2FjEmh4J6eOgh
T/WltzYVJEzxJoJJktLAiBn7SRg/
-----END CERTIFICATE-----
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgtUvU0AhWMw7rLMdW
00ipP8AXgAYs81CREnkuZ4TK2qahRANCAARS03ys/ZzRUxeF7zk+WDM/lgm64kKl
CHhvUhf3m6weL3rssuex37C0ONuDkuRjCsTg0JgkyKM55lvRjebfxHFI
-----END PRIVATE KEY-----
";
