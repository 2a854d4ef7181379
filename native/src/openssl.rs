//! Two settings of the OpenSSL inside Node.js that JavaScript cannot reach. They are for TLS on TCP; QUIC does not use OpenSSL.
//!
//! Node.js tells OpenSSL to go on after each fault in a client's certificates, so it checks every signature of a chain that no authority has signed. With 100 KB
//! of costly keys, any stranger blocks the event loop for most of a second.

use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::ptr::null_mut;
use std::sync::OnceLock;

use crate::event_loop::this_program;

/// Makes a server refuse long chains of certificates, and stop at the first fault of others. Does nothing unless this program has OpenSSL of that version.
///
/// # Safety
/// `context` is a live `SSL_CTX` of that OpenSSL.
pub unsafe fn limit_verification(context: *mut c_void, version: &str) {
    let Some(openssl) = OPENSSL.get_or_init(OpenSsl::find) else { return };
    // SAFETY: the version is a constant string, the caller vouches for the context, and `openssl` is static.
    unsafe {
        // A program that embeds Node.js may have loaded a second OpenSSL.
        if CStr::from_ptr((openssl.version)(FULL_VERSION_STRING)).to_bytes() != version.as_bytes() {
            return;
        }
        (openssl.control)(context, SET_MAX_CERT_LIST, MAX_CHAIN_BYTES, null_mut());
        (openssl.set_verifier)(context, verify, openssl);
    }
}

/// The handshake goes on in any case, as it does without this. The fault stays in `store`, from where Node.js takes it for `socket.authorized`.
unsafe extern "C" fn verify(store: *mut c_void, openssl: &'static OpenSsl) -> c_int {
    extern "C" fn stop_at_fault(is_fine: c_int, _: *mut c_void) -> c_int {
        is_fine
    }
    // SAFETY: OpenSSL passes an `X509_STORE_CTX` that is ready for verification.
    unsafe {
        (openssl.set_on_fault)(store, stop_at_fault);
        // A failure that left no fault behind would look like success, so that one ends the handshake.
        c_int::from((openssl.verify)(store) == 1 || (openssl.fault)(store) != 0)
    }
}

type Verifier = unsafe extern "C" fn(*mut c_void, &'static OpenSsl) -> c_int;

#[repr(C)]
struct OpenSsl {
    version: unsafe extern "C" fn(c_int) -> *const c_char,
    control: unsafe extern "C" fn(*mut c_void, c_int, c_long, *mut c_void) -> c_long,
    set_verifier: unsafe extern "C" fn(*mut c_void, Verifier, &'static OpenSsl),
    set_on_fault: unsafe extern "C" fn(*mut c_void, extern "C" fn(c_int, *mut c_void) -> c_int),
    verify: unsafe extern "C" fn(*mut c_void) -> c_int,
    fault: unsafe extern "C" fn(*mut c_void) -> c_int,
}

impl OpenSsl {
    fn find() -> Option<Self> {
        let node = this_program()?;
        // SAFETY: the types are those of OpenSSL's headers, and the program is never unloaded.
        unsafe {
            Some(OpenSsl {
                version: *node.get("OpenSSL_version").ok()?,
                control: *node.get("SSL_CTX_ctrl").ok()?,
                set_verifier: *node.get("SSL_CTX_set_cert_verify_callback").ok()?,
                set_on_fault: *node.get("X509_STORE_CTX_set_verify_cb").ok()?,
                verify: *node.get("X509_verify_cert").ok()?,
                fault: *node.get("X509_STORE_CTX_get_error").ok()?,
            })
        }
    }
}

static OPENSSL: OnceLock<Option<OpenSsl>> = OnceLock::new();

/// From `crypto.h` and `ssl.h`.
const FULL_VERSION_STRING: c_int = 7;
const SET_MAX_CERT_LIST: c_int = 51;

/// Ordinary chains have 1 to 5 KB, and three certificates with post-quantum keys up to 23.
const MAX_CHAIN_BYTES: c_long = 24_576;
