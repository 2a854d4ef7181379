//! One UDP socket with the features that QUIC needs to be fast: many datagrams per system call, the destination address of each received
//! datagram, and ICMP reports of closed ports.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};

use quinn_udp::{BATCH_SIZE, EcnCodepoint, RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Protocol, Type};

#[cfg(target_os = "linux")]
use crate::receive_buffer::{self, OverflowCheck};

/// Where a datagram came from, and which of this machine's addresses it was sent to.
#[derive(Clone, Copy)]
pub struct Origin {
    pub remote: SocketAddr,
    pub local_ip: Option<IpAddr>,
    pub ecn: Option<quinn_proto::EcnCodepoint>,
}

pub struct Socket {
    io: UdpSocket,
    state: UdpSocketState,
    /// Whether segmentation offload (GSO), which sends several datagrams in one system call, has failed on this socket.
    lacks_offload: bool,
    buffer: Vec<u8>,
    /// Datagrams that did not fit into the socket's send buffer.
    unsent: VecDeque<(quinn_proto::Transmit, Vec<u8>)>,
    #[cfg(target_os = "linux")]
    overflow: OverflowCheck,
    #[cfg(test)]
    pub tap: Option<Tap>,
}

/// Replaces the operating system's socket in tests, and records the datagrams that are sent.
#[cfg(test)]
pub struct Tap {
    pub sent: std::cell::RefCell<Vec<(SocketAddr, Vec<u8>)>>,
    pub max_segments: usize,
    /// The socket counts as full when `sent` holds this many datagrams.
    pub capacity: usize,
}

/// Whether other processes and threads of the same user may bind the same port; the system then divides the clients among them. Only Linux
/// does so.
#[derive(Clone, Copy, PartialEq)]
pub enum Sharing {
    Never,
    /// The port is shared once `Socket::share` has been called.
    Later,
    Always,
}

impl Socket {
    pub fn bind(address: SocketAddr, sharing: Sharing) -> io::Result<Socket> {
        let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            // A server on `[::]` serves IPv4 too, as with TCP.
            socket.set_only_v6(false)?;
        }
        #[cfg(not(target_os = "linux"))]
        if sharing == Sharing::Always {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // Linux needs SO_REUSEPORT on both sockets. So a `Later` socket sets it just while binding, in order to bind next to a server that
        // is shutting down. It does not do so for port 0, because the kernel could then choose a port that others already share.
        #[cfg(target_os = "linux")]
        socket.set_reuse_port(sharing == Sharing::Always || (sharing == Sharing::Later && address.port() != 0))?;
        socket.bind(&address.into())?;
        #[cfg(target_os = "linux")]
        socket.set_reuse_port(sharing == Sharing::Always)?;
        let io: UdpSocket = socket.into();
        let state = UdpSocketState::new((&io).into())?;
        let _ = state.set_recv_buffer_size((&io).into(), SYSTEM_BUFFER_BYTES);
        #[cfg(target_os = "linux")]
        receive_buffer::force_size(&io);
        let _ = state.set_send_buffer_size((&io).into(), SYSTEM_BUFFER_BYTES);
        // Enables reports of ICMP errors. Windows always reports them.
        #[cfg(unix)]
        let _ = state.enable_transport_errors((&io).into());
        Ok(Socket {
            io,
            state,
            lacks_offload: false,
            buffer: vec![0; RECEIVE_BYTES * RECEIVE_BATCH],
            unsent: VecDeque::new(),
            #[cfg(target_os = "linux")]
            overflow: OverflowCheck::default(),
            #[cfg(test)]
            tap: None,
        })
    }

    /// Lets other processes bind the same port from now on. Has an effect only on Linux.
    pub fn share(&self) {
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&self.io).set_reuse_port(true);
    }

    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    pub fn raw(&self) -> crate::event_loop::RawSocket {
        #[cfg(unix)]
        return std::os::fd::AsRawFd::as_raw_fd(&self.io);
        #[cfg(windows)]
        return std::os::windows::io::AsRawSocket::as_raw_socket(&self.io);
    }

    /// How many datagrams one call of `send` may carry.
    pub fn max_segments(&self) -> usize {
        #[cfg(test)]
        if let Some(tap) = &self.tap {
            return tap.max_segments;
        }
        if self.lacks_offload { 1 } else { self.state.max_gso_segments() }
    }

    /// Whether datagrams wait until the socket is writable.
    pub fn is_full(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Reads one batch and calls `on_datagram` for each datagram. Returns whether there may be more.
    pub fn receive(&mut self, mut on_datagram: impl FnMut(Origin, &[u8])) -> bool {
        let mut metas = [RecvMeta::default(); BATCH_SIZE];
        let mut slices: Vec<IoSliceMut<'_>> = self.buffer.chunks_mut(RECEIVE_BYTES).map(IoSliceMut::new).collect();
        let Ok(count) = self.state.recv((&self.io).into(), &mut slices, &mut metas) else { return false };
        drop(slices);
        for (meta, chunk) in metas[..count].iter().zip(self.buffer.chunks(RECEIVE_BYTES)) {
            let ecn = meta.ecn.and_then(|ecn| quinn_proto::EcnCodepoint::from_bits(ecn as u8));
            let origin = Origin { remote: meta.addr, local_ip: meta.dst_ip, ecn };
            for datagram in chunk[..meta.len].chunks(meta.stride.max(1)) {
                on_datagram(origin, datagram);
            }
        }
        count == RECEIVE_BATCH
    }

    /// Whether a datagram waits to be read. Any error except an empty socket counts as one, because Windows reports an error for a
    /// datagram that is larger than the buffer.
    pub fn has_unread(&self) -> bool {
        !self.io.peek_from(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// See `OverflowCheck::poll`.
    #[cfg(target_os = "linux")]
    pub fn poll_overflow(&mut self, now: std::time::Instant) -> Option<usize> {
        self.overflow.poll(&self.io, now)
    }

    /// Sends one or several datagrams, or queues them if the socket is full. After other errors they are lost, and QUIC sends them again.
    pub fn send(&mut self, transmit: quinn_proto::Transmit, contents: &[u8]) {
        if self.is_full() || self.try_send(&transmit, contents) == Sent::WouldBlock {
            let contents = contents[..transmit.size].to_vec();
            self.unsent.push_back((transmit, contents));
        }
    }

    /// Sends a response that belongs to no connection, or drops it if the socket is full. Such responses are never queued, because any host
    /// can trigger an unlimited number of them.
    pub fn send_or_drop(&mut self, transmit: &quinn_proto::Transmit, contents: &[u8]) {
        if !self.is_full() {
            self.try_send(transmit, contents);
        }
    }

    /// Sends the queued datagrams. Returns whether all of them were sent.
    pub fn send_waiting(&mut self) -> bool {
        while let Some((transmit, contents)) = self.unsent.pop_front() {
            if self.try_send(&transmit, &contents) == Sent::WouldBlock {
                self.unsent.push_front((transmit, contents));
                return false;
            }
        }
        true
    }

    fn try_send(&mut self, transmit: &quinn_proto::Transmit, contents: &[u8]) -> Sent {
        #[cfg(test)]
        if let Some(tap) = &self.tap {
            if tap.sent.borrow().len() >= tap.capacity {
                return Sent::WouldBlock;
            }
            let datagrams = contents[..transmit.size].chunks(transmit.segment_size.unwrap_or(transmit.size));
            tap.sent.borrow_mut().extend(datagrams.map(|datagram| (transmit.destination, datagram.to_vec())));
            return Sent::Done;
        }
        let datagram = Transmit {
            destination: transmit.destination,
            ecn: transmit.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
            contents: &contents[..transmit.size],
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        };
        // A send can fail with the ICMP error of an earlier datagram. This datagram was not sent then, so try once more.
        for _ in 0..2 {
            match self.state.try_send((&self.io).into(), &datagram) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Sent::WouldBlock,
                Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::HostUnreachable) => {}
                #[cfg(target_os = "linux")]
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EIO)) => {
                    self.restore_extras(&datagram);
                    break;
                }
                _ => break,
            }
        }
        Sent::Done
    }

    /// After EINVAL or EIO, `quinn_udp` turns off segmentation offload and ECN permanently, so this function turns them on again. Any host
    /// can cause these errors with an address that the kernel refuses, such as port 0 or a multicast address. Offload stays off only if the
    /// first of the datagrams can be sent alone, which shows that offload was the cause.
    #[cfg(target_os = "linux")]
    fn restore_extras(&mut self, refused: &Transmit<'_>) {
        if let Some(size) = refused.segment_size.filter(|&size| size < refused.contents.len()) {
            let first = Transmit { contents: &refused.contents[..size], segment_size: None, ..*refused };
            self.lacks_offload |= self.state.try_send((&self.io).into(), &first).is_ok();
        }
        if let Ok(state) = UdpSocketState::new((&self.io).into()) {
            self.state = state;
        }
    }

    /// Returns the addresses for which ICMP "port unreachable" has arrived since the last call. Any host can forge such a report.
    pub fn closed_ports(&self) -> Vec<SocketAddr> {
        #[cfg(target_os = "linux")]
        return closed_ports::read(&self.io);
        #[cfg(not(target_os = "linux"))]
        return Vec::new();
    }
}

#[derive(PartialEq)]
enum Sent {
    Done,
    WouldBlock,
}

const SYSTEM_BUFFER_BYTES: usize = 8 << 20;
const RECEIVE_BYTES: usize = 65_536;
const RECEIVE_BATCH: usize = if BATCH_SIZE < 8 { BATCH_SIZE } else { 8 };

/// Reads the error queue of a Linux socket. `quinn_udp` can read it too, but leaves out the port.
#[cfg(target_os = "linux")]
mod closed_ports {
    use std::net::{SocketAddr, UdpSocket};
    use std::os::fd::AsRawFd;

    use socket2::{SockAddr, SockAddrStorage};

    pub fn read(socket: &UdpSocket) -> Vec<SocketAddr> {
        let mut found = Vec::new();
        // Reads a limited number, because reports can be forged faster than they are read. The event loop signals the rest again.
        for (address, error) in std::iter::from_fn(|| next(socket)).take(1_024) {
            if error == libc::ECONNREFUSED {
                found.extend(address.as_socket());
            }
        }
        found
    }

    /// Takes the oldest report from the queue. Returns the destination of the failed datagram and the error number.
    fn next(socket: &UdpSocket) -> Option<(SockAddr, i32)> {
        let mut name = SockAddrStorage::zeroed();
        let mut control = [0_u64; 64];
        let mut part = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };
        // SAFETY: all zeros is a valid header; every pointer in it is to a live value of the size given beside it.
        unsafe {
            let mut header: libc::msghdr = std::mem::zeroed();
            header.msg_name = (&raw mut name).cast();
            header.msg_namelen = size_of::<SockAddrStorage>() as _;
            header.msg_iov = &raw mut part;
            header.msg_iovlen = 1;
            header.msg_control = control.as_mut_ptr().cast();
            header.msg_controllen = size_of_val(&control) as _;
            if libc::recvmsg(socket.as_raw_fd(), &raw mut header, libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT) < 0 {
                return None;
            }
            let address = SockAddr::new(name, header.msg_namelen);
            let mut message = libc::CMSG_FIRSTHDR(&raw const header);
            while !message.is_null() {
                let (level, kind) = ((*message).cmsg_level, (*message).cmsg_type);
                if (level, kind) == (libc::IPPROTO_IP, libc::IP_RECVERR) || (level, kind) == (libc::IPPROTO_IPV6, libc::IPV6_RECVERR) {
                    let error = libc::CMSG_DATA(message).cast::<libc::sock_extended_err>().read_unaligned();
                    return Some((address, error.ee_errno as i32));
                }
                message = libc::CMSG_NXTHDR(&raw const header, message);
            }
            Some((address, 0))
        }
    }
}
