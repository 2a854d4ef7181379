//! Limits the CPU time that verifying a peer's certificate chain can take.
//!
//! The verifier tries the intermediate certificates in every order, and checks the signatures of each order again, from the CA down to the
//! first bad one. Four forged intermediates with the CA's name give 65 orders. So the results are cached during a search. Limiting the
//! number of checks would not work, because a valid chain needs many checks when CAs share a name or have cross-signed each other.

use std::cell::RefCell;
use std::sync::OnceLock;

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};

/// Calls `verify` with the first few intermediates, then clears the cache. Its verifier must use the algorithms from `remembering`.
pub fn search<T>(intermediates: &[CertificateDer<'_>], verify: impl FnOnce(&[CertificateDer<'_>]) -> T) -> T {
    let mut bytes = 0;
    let fitting = intermediates.iter().take(MAX_INTERMEDIATES).take_while(|intermediate| {
        bytes += intermediate.len();
        bytes <= MAX_INTERMEDIATE_BYTES
    });
    let outcome = verify(&intermediates[..fitting.count()]);
    CHECKS.take();
    outcome
}

/// Wraps the algorithms so that each signature is checked only once per `search`. Every call must pass the same algorithms.
pub fn remembering(algorithms: Algorithms) -> Algorithms {
    static WRAPPED: OnceLock<Vec<Remembering>> = OnceLock::new();
    static LIST: OnceLock<Vec<&dyn SignatureVerificationAlgorithm>> = OnceLock::new();
    let wrapped = WRAPPED.get_or_init(|| algorithms.iter().copied().map(Remembering).collect());
    LIST.get_or_init(|| wrapped.iter().map(|algorithm| algorithm as _).collect())
}

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

#[derive(Debug)]
struct Remembering(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for Remembering {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let (key_kind, signature_kind) = (self.public_key_alg_id(), self.signature_alg_id());
        let input = [signature, public_key, &key_kind, &signature_kind, message];
        let is_valid = CHECKS.with_borrow_mut(|checks| {
            if let Some(known) = checks.iter().find(|check| check.input == input) {
                return known.is_valid;
            }
            #[cfg(test)]
            CHECKED.set(CHECKED.get() + 1);
            let is_valid = self.0.verify_signature(public_key, message, signature).is_ok();
            checks.push(Check { input: input.map(<[u8]>::to_vec), is_valid });
            is_valid
        });
        if is_valid { Ok(()) } else { Err(InvalidSignature) }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

struct Check {
    /// Everything that the result depends on.
    input: [Vec<u8>; 5],
    is_valid: bool,
}

thread_local! {
    /// The cached signature checks of the current search.
    static CHECKS: RefCell<Vec<Check>> = const { RefCell::new(Vec::new()) };
    /// How many signatures this thread has really checked.
    #[cfg(test)]
    pub static CHECKED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Further intermediates are ignored. Ten with the same name have so many orders that a peer could block the event loop for seconds.
const MAX_INTERMEDIATES: usize = 4;
/// The limit on the total size of the intermediates, which are parsed again for each order. A typical one has 0.5 to 2 KB.
const MAX_INTERMEDIATE_BYTES: usize = 16_384;
