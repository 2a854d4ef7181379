//! Address validation tokens (RFC 9000, 8.1.3). A returning client presents a token to prove that it has received datagrams at its IP
//! address before. Without a token, its early data waits until the handshake has validated the address.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use quinn_proto::{TokenLog, TokenReuseError, ValidationTokenConfig};

/// How a server issues and checks tokens.
pub fn config() -> ValidationTokenConfig {
    let mut config = ValidationTokenConfig::default();
    config.sent(SENT).lifetime(LIFETIME).log(Arc::new(UsedTokens::default()));
    config
}

/// Remembers the newest used tokens. Once the set is full, older tokens are refused, so that none is accepted twice (RFC 9000, 8.1.4).
#[derive(Default)]
struct UsedTokens(Mutex<BTreeSet<(SystemTime, u128)>>);

impl TokenLog for UsedTokens {
    fn check_and_insert(&self, nonce: u128, issued: SystemTime, _lifetime: Duration) -> Result<(), TokenReuseError> {
        let mut used = self.0.lock().map_err(|_| TokenReuseError)?;
        let is_new = used.insert((issued, nonce));
        let is_too_old = used.len() > REMEMBERED && used.pop_first() == Some((issued, nonce));
        if is_new && !is_too_old { Ok(()) } else { Err(TokenReuseError) }
    }
}

/// The number of tokens that a server sends on each connection. It equals the number of session tickets.
const SENT: u32 = 2;
/// A token is valid for as long as a client keeps its session tickets.
const LIFETIME: Duration = Duration::from_secs(3_600);
const REMEMBERED: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_accepted_once_also_after_it_was_forgotten() {
        let used = UsedTokens::default();
        let accepts =
            |second: &usize| used.check_and_insert(7, SystemTime::UNIX_EPOCH + Duration::from_secs(*second as u64), LIFETIME).is_ok();
        assert_eq!((0..REMEMBERED * 2).filter(accepts).count(), REMEMBERED * 2);
        assert_eq!((0..REMEMBERED * 2).filter(accepts).count(), 0);
    }
}
