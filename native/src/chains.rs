//! What a peer's chain of certificates may cost.
//!
//! A verifier tries intermediates in every order, and checks the signatures of each order anew, from the authority down to the first bad
//! one. Four made-up intermediates with the name of the authority have 65 orders. So each result is kept while a chain is searched. A limit
//! on checks would not do: an honest chain needs many when authorities share a name or have signed each other.

use std::cell::RefCell;
use std::sync::OnceLock;

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};

/// Lets `verify` search a chain among the first few intermediates. Its verifier must use the algorithms of `remembering`.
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

/// The same algorithms, which check each signature once in a `search`. Every call must pass the same ones.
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
    /// Those of the search that is running.
    static CHECKS: RefCell<Vec<Check>> = const { RefCell::new(Vec::new()) };
    /// How many signatures this thread has really checked.
    #[cfg(test)]
    pub static CHECKED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Ten with the same name have so many orders that any peer could block the event loop for seconds.
const MAX_INTERMEDIATES: usize = 4;
/// Together. They are parsed again for each order, and an ordinary one has 0.5 to 2 KB.
const MAX_INTERMEDIATE_BYTES: usize = 16_384;
