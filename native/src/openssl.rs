//! Settings of the OpenSSL inside Node.js that JavaScript cannot reach. They are for TLS on TCP; QUIC does not use OpenSSL.
//!
//! Node.js tells OpenSSL to go on after each fault in a peer's certificates, so it checks every signature of a chain that no authority has signed. With 100 KB
//! of costly keys, any stranger blocks the event loop for most of a second.
//!
//! Node.js also hands OpenSSL up to 2 MiB of input in one turn. If that is full of key updates, it takes almost half a second, and JavaScript is never called.

use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::ptr::{from_ref, null_mut};
use std::sync::OnceLock;

use crate::event_loop::this_program;
use crate::handshake_messages::is_costly;

/// Makes a server or client refuse costly messages, stop at the first fault in a chain of certificates, and limit records without data.
/// Does nothing unless this program has OpenSSL of that version.
///
/// # Safety
/// `context` is a live `SSL_CTX` of that OpenSSL.
pub unsafe fn limit_peers(context: *mut c_void, version: &str) {
    let Some(openssl) = OPENSSL.get_or_init(OpenSsl::find) else { return };
    // SAFETY: the version is a constant string, the caller vouches for the context, and `openssl` is static.
    unsafe {
        // A program that embeds Node.js may have loaded a second OpenSSL.
        if CStr::from_ptr((openssl.version)(FULL_VERSION_STRING)).to_bytes() != version.as_bytes() {
            return;
        }
        (openssl.set_verifier)(context, verify, openssl);
        (openssl.control)(context, SET_MSG_CALLBACK_ARG, 0, from_ref(openssl).cast_mut().cast());
        (openssl.set_observer)(context, observe);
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

/// Keeps a debt for each connection: records of the handshake, key updates and alerts raise it, and every later record lowers it by one.
///
/// This callback cannot fail a connection, so it drops the unread input of one with too much debt. The next record then fails to decrypt. And it
/// overwrites such a connection's message, or a costly one, which OpenSSL is about to parse, so that its lengths are impossible.
unsafe extern "C" fn observe(
    is_sent: c_int,
    _: c_int,
    kind: c_int,
    bytes: *mut u8,
    length: usize,
    ssl: *mut c_void,
    openssl: &'static OpenSsl,
) {
    if is_sent != 0 || !matches!(kind, RECORD_HEADER | HANDSHAKE | ALERT) {
        return;
    }
    // SAFETY: OpenSSL passes a live `SSL`, and has copied what it has read of the input. The slot holds a number, which is never used as a pointer. A message
    // of the handshake is in a buffer that OpenSSL has allocated for the connection, and does not use during this call.
    unsafe {
        let before = (openssl.slot)(ssl, openssl.debt_slot) as usize;
        let debt = match kind {
            RECORD_HEADER if (openssl.is_in_handshake)(ssl) == 0 => before.saturating_sub(1),
            RECORD_HEADER => before + 1,
            _ => before + MESSAGE_DEBT,
        };
        if debt != before {
            (openssl.set_slot)(ssl, openssl.debt_slot, debt as *mut c_void);
        }
        if debt > MAX_DEBT {
            (openssl.control_input)((openssl.input)(ssl), BIO_RESET, 0, null_mut());
        }
        if kind == HANDSHAKE && length > MESSAGE_HEADER_BYTES {
            let message = std::slice::from_raw_parts_mut(bytes, length);
            if debt > MAX_DEBT || is_costly(message) {
                message[MESSAGE_HEADER_BYTES..].fill(0xff);
            }
        }
    }
}

type Observer = unsafe extern "C" fn(c_int, c_int, c_int, *mut u8, usize, *mut c_void, &'static OpenSsl);
type NewSlot = unsafe extern "C" fn(c_int, c_long, *mut c_void, *mut c_void, *mut c_void, *mut c_void) -> c_int;
type Verifier = unsafe extern "C" fn(*mut c_void, &'static OpenSsl) -> c_int;

#[repr(C)]
struct OpenSsl {
    version: unsafe extern "C" fn(c_int) -> *const c_char,
    control: unsafe extern "C" fn(*mut c_void, c_int, c_long, *mut c_void) -> c_long,
    set_verifier: unsafe extern "C" fn(*mut c_void, Verifier, &'static OpenSsl),
    set_on_fault: unsafe extern "C" fn(*mut c_void, extern "C" fn(c_int, *mut c_void) -> c_int),
    verify: unsafe extern "C" fn(*mut c_void) -> c_int,
    fault: unsafe extern "C" fn(*mut c_void) -> c_int,
    set_observer: unsafe extern "C" fn(*mut c_void, Observer),
    is_in_handshake: unsafe extern "C" fn(*mut c_void) -> c_int,
    input: unsafe extern "C" fn(*mut c_void) -> *mut c_void,
    control_input: unsafe extern "C" fn(*mut c_void, c_int, c_long, *mut c_void) -> c_long,
    slot: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    set_slot: unsafe extern "C" fn(*mut c_void, c_int, *mut c_void) -> c_int,
    debt_slot: c_int,
}

impl OpenSsl {
    fn find() -> Option<Self> {
        let node = this_program()?;
        // SAFETY: the types are those of OpenSSL's headers, and the program is never unloaded.
        unsafe {
            let new_slot: NewSlot = *node.get("CRYPTO_get_ex_new_index").ok()?;
            Some(OpenSsl {
                version: *node.get("OpenSSL_version").ok()?,
                control: *node.get("SSL_CTX_ctrl").ok()?,
                set_verifier: *node.get("SSL_CTX_set_cert_verify_callback").ok()?,
                set_on_fault: *node.get("X509_STORE_CTX_set_verify_cb").ok()?,
                verify: *node.get("X509_verify_cert").ok()?,
                fault: *node.get("X509_STORE_CTX_get_error").ok()?,
                set_observer: *node.get("SSL_CTX_set_msg_callback").ok()?,
                is_in_handshake: *node.get("SSL_in_init").ok()?,
                input: *node.get("SSL_get_rbio").ok()?,
                control_input: *node.get("BIO_ctrl").ok()?,
                slot: *node.get("SSL_get_ex_data").ok()?,
                set_slot: *node.get("SSL_set_ex_data").ok()?,
                // Node.js uses slot 0.
                debt_slot: Some(new_slot(EX_INDEX_SSL, 0, null_mut(), null_mut(), null_mut(), null_mut())).filter(|&slot| slot > 0)?,
            })
        }
    }
}

static OPENSSL: OnceLock<Option<OpenSsl>> = OnceLock::new();

/// From `bio.h`, `crypto.h`, `ssl.h` and `ssl3.h`.
const FULL_VERSION_STRING: c_int = 7;
const SET_MSG_CALLBACK_ARG: c_int = 16;
const EX_INDEX_SSL: c_int = 0;
const BIO_RESET: c_int = 1;
const ALERT: c_int = 21;
const HANDSHAKE: c_int = 22;
const RECORD_HEADER: c_int = 256;
const MESSAGE_HEADER_BYTES: usize = 4;

/// More than the records that a peer can spend on one key update: five of one byte, and 32 empty ones before each.
const MESSAGE_DEBT: usize = 256;
/// A handshake has up to nine messages, with its session tickets. Key updates are due after millions of records (RFC 8446, 5.5).
const MAX_DEBT: usize = 24 * MESSAGE_DEBT;
