//! The transport settings for `quinn_proto`: flow control windows, acknowledgment frequency and datagram size.

use std::sync::Arc;
use std::time::Duration;

use quinn_proto::congestion::CubicConfig;
use quinn_proto::{AckFrequencyConfig, MtuDiscoveryConfig, Side, TransportConfig, VarInt};

use crate::windows;

/// The settings of connections. `mtu` is the largest UDP payload that the path may carry.
pub fn transport(side: Side, idle_timeout_ms: u32, mtu: u16) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(mtu);
    let mut acknowledgments = AckFrequencyConfig::default();
    acknowledgments
        .max_ack_delay(Some(MAX_ACK_DELAY))
        .ack_eliciting_threshold(VarInt::from_u32(PACKETS_PER_ACK - 1))
        // The peer reports a gap at once, so `MAX_ACK_DELAY` delays the detection of a loss only if no packet follows the lost one.
        .reordering_threshold(VarInt::from_u32(1));
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_LANES))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(var_int(windows::MAX_RECEIVE_BYTES))
        // A server starts with a small window, which can grow once the client is connected (see `windows.rs`).
        .receive_window(var_int(if side.is_server() { windows::MIN_BYTES } else { windows::MAX_RECEIVE_BYTES }))
        .send_window(windows::MAX_SEND_BYTES as u64)
        .max_idle_timeout(Some(VarInt::from_u32(idle_timeout_ms).into()))
        .ack_frequency_config(Some(acknowledgments))
        .mtu_discovery_config(Some(discovery));
    if mtu > 1500 {
        // Only loopback has such an MTU, so it need not be discovered. The initial congestion window is ten datagrams (RFC 9002, 7.2).
        config.initial_mtu(mtu);
        let mut cubic = CubicConfig::default();
        cubic.initial_window(u64::from(mtu) * 10);
        config.congestion_controller_factory(Arc::new(cubic));
    }
    Arc::new(config)
}

pub(super) fn var_int(bytes: usize) -> VarInt {
    VarInt::from_u32(bytes as u32)
}

const MAX_LANES: u32 = 256;
/// How long a peer may delay an acknowledgment; QUIC's default is 25 ms. The loss of a last packet is detected this much later.
const MAX_ACK_DELAY: Duration = Duration::from_millis(10);
/// In a one-way stream, each acknowledgment is an extra packet that wakes the sender. Must not exceed the initial congestion window.
const PACKETS_PER_ACK: u32 = 10;
