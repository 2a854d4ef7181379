//! The connection IDs that a server gives out.

use std::time::Duration;

use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

/// Generates IDs of three parts: the number of the process among those that share the port, random bytes, and a signature by which the
/// server recognizes its own IDs, even after a restart. An observer learns only which process serves a client.
///
/// The generator of `quinn_proto` uses three random bytes. That is too few for Retry packets, whose IDs are not checked against those in
/// use: with 10,000 connections, one client in 200 would get the ID of another connection and never receive a response.
pub struct ServerIds {
    pub number: u8,
    pub key: hmac::Key,
}

impl ServerIds {
    pub const LENGTH: usize = SIGNATURE_AT + 4;

    fn signature(&self, id: &[u8]) -> hmac::Tag {
        hmac::sign(&self.key, &id[..SIGNATURE_AT])
    }
}

impl ConnectionIdGenerator for ServerIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [self.number; Self::LENGTH];
        SystemRandom::new().fill(&mut id[1..SIGNATURE_AT]).expect("the system has random numbers");
        let signature = self.signature(&id);
        id[SIGNATURE_AT..].copy_from_slice(&signature.as_ref()[..Self::LENGTH - SIGNATURE_AT]);
        ConnectionId::new(&id)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if self.signature(id).as_ref().starts_with(&id[SIGNATURE_AT..]) { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        Self::LENGTH
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// The offset of the signature, which follows the process number and eight random bytes.
const SIGNATURE_AT: usize = 9;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn ids(secret: &[u8]) -> ServerIds {
        ServerIds { number: 7, key: hmac::Key::new(hmac::HMAC_SHA256, secret) }
    }

    #[test]
    fn a_server_knows_its_own_ids_and_no_others() {
        let id = ids(b"secret").generate_cid();
        assert!(ids(b"secret").validate(&id).is_ok());
        assert!(ids(b"another").validate(&id).is_err());
    }

    #[test]
    fn a_hundred_thousand_ids_are_all_different() {
        let mut ids = ids(b"secret");
        let different: HashSet<Vec<u8>> = (0..100_000).map(|_| ids.generate_cid().to_vec()).collect();
        assert_eq!(different.len(), 100_000);
    }
}
