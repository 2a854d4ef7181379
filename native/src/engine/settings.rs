//! What `quinn_proto` is told about windows, acknowledgments and the size of datagrams.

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
        // A gap is reported at once, so a loss waits for the delay only if nothing follows it.
        .reordering_threshold(VarInt::from_u32(1));
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_LANES))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(var_int(windows::MAX_RECEIVE_BYTES))
        // A server raises its window when it knows the client.
        .receive_window(var_int(if side.is_server() { windows::MIN_BYTES } else { windows::MAX_RECEIVE_BYTES }))
        .send_window(windows::MAX_SEND_BYTES as u64)
        .max_idle_timeout(Some(VarInt::from_u32(idle_timeout_ms).into()))
        .ack_frequency_config(Some(acknowledgments))
        .mtu_discovery_config(Some(discovery));
    if mtu > 1500 {
        // The loopback interface: its size is known, so there is nothing to discover. Ten datagrams at first, as RFC 9002, 7.2 says.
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
/// How late a peer may acknowledge what it has received. That much later the loss of a last packet is noticed; 25 ms are usual.
const MAX_ACK_DELAY: Duration = Duration::from_millis(10);
/// Tokens flow one way, so each acknowledgment is a packet of its own that wakes the sender. At most the initial congestion window.
const PACKETS_PER_ACK: u32 = 10;
