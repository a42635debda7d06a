//! WireGuard over a TUN device: one thread for each direction and one for the timers, around [`Sessions`].
//!
//! They are threads, not tasks, so that traffic and the agent's work do not delay each other. The device takes and gives
//! TCP segments of up to 64 KiB, so most system calls carry dozens of packets. It is persistent, so its routes stay while it
//! passes between the agent and its standby.

use std::io::{ErrorKind, PipeReader, PipeWriter};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::thread::JoinHandle;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::RwLock;
use tun_rs::{DeviceBuilder, GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN};

use super::device::DeviceError;
use super::key::PrivateKey;
use super::link::MAX_MTU;
use super::plan::Peer;
use super::sessions::{MAX_DATAGRAM, Scratch, Sessions, TICK_MILLISECONDS};
use super::udp::Socket;
use super::{DEVICE, PORT};

/// Its threads end when it is dropped.
pub(super) struct Engine {
    shared: Arc<Shared>,
    stop: Option<PipeWriter>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    tun: SyncDevice,
    socket: Socket,
    sessions: RwLock<Sessions>,
    stopped: PipeReader,
}

impl Engine {
    pub(super) fn start(first_index: u64) -> Result<Self, DeviceError> {
        let socket = Socket::bind(PORT).map_err(DeviceError::Port)?;
        let tun = DeviceBuilder::new().name(DEVICE).offload(true).build_sync().map_err(DeviceError::Tun)?;
        tun.persist().and_then(|()| tun.set_nonblocking(true)).map_err(DeviceError::Tun)?;
        let (stopped, stop) = std::io::pipe().map_err(DeviceError::Threads)?;
        let shared = Arc::new(Shared { tun, socket, sessions: RwLock::new(Sessions::new(first_index)), stopped });
        let mut engine = Self { shared, stop: Some(stop), threads: Vec::new() };
        for (name, work) in
            [("wg-send", Shared::send as fn(&Shared)), ("wg-receive", Shared::receive), ("wg-timers", Shared::tick)]
        {
            let shared = Arc::clone(&engine.shared);
            let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&shared));
            engine.threads.push(thread.map_err(DeviceError::Threads)?);
        }
        Ok(engine)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// The work of setting these keys and peers, which blocks.
    pub(super) fn configuration(&self, key: PrivateKey, peers: Vec<Peer>) -> impl FnOnce() + Send + use<> {
        let shared = Arc::clone(&self.shared);
        move || {
            shared.sessions.write().configure(&key, &peers);
            // A new key's handshakes start before it is published as the only one.
            shared.run_timers(&mut Scratch::default());
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop = None;
        for thread in self.threads.drain(..) {
            let _panic_was_logged = thread.join();
        }
    }
}

impl Shared {
    /// Waits until `source` can be read. False if the engine stops, or the device has been deleted.
    fn wait(&self, source: BorrowedFd<'_>) -> bool {
        let mut fds = [source, self.stopped.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let has_failed = |fd: &PollFd<'_>| fd.revents().is_none_or(|events| !(events - PollFlags::POLLIN).is_empty());
        matches!(poll(&mut fds, PollTimeout::NONE), Ok(_) | Err(Errno::EINTR)) && !fds.iter().any(has_failed)
    }

    fn send(&self) {
        let (mut whole, mut scratch) = (vec![0; VIRTIO_NET_HDR_LEN + MAX_DATAGRAM], Scratch::default());
        let mut packets: Vec<Vec<u8>> = (0..IDEAL_BATCH_SIZE).map(|_| vec![0; MAX_MTU.into()]).collect();
        let mut sizes = [0; IDEAL_BATCH_SIZE];
        while self.wait(self.tun.as_fd()) {
            for _ in 0..IDEAL_BATCH_SIZE {
                let count = match self.tun.recv_multiple(&mut whole, &mut packets, &mut sizes, 0) {
                    Ok(count) => count,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(_malformed) => continue,
                };
                let segments = packets.iter().zip(sizes).take(count).map(|(packet, size)| &packet[..size]);
                let to = self.sessions.read().encrypt(segments, &mut scratch);
                if let Some(to) = to {
                    self.socket.send(&scratch.outgoing, to);
                }
            }
        }
    }

    fn receive(&self) {
        let (mut buffer, mut scratch, mut table) = (vec![0; MAX_DATAGRAM], Scratch::default(), GROTable::new());
        // Segments are joined within the capacity of the first one's buffer.
        let capacity = 2 * VIRTIO_NET_HDR_LEN + MAX_DATAGRAM;
        let mut packets: Vec<Vec<u8>> = (0..IDEAL_BATCH_SIZE).map(|_| Vec::with_capacity(capacity)).collect();
        let mut deliver =
            |packets: &mut [Vec<u8>]| drop(self.tun.send_multiple(&mut table, packets, VIRTIO_NET_HDR_LEN));
        while self.wait(self.socket.as_fd()) {
            let mut count = 0;
            for _ in 0..IDEAL_BATCH_SIZE {
                let Some((datagrams, from)) = self.socket.receive(&mut buffer) else { break };
                for datagram in datagrams {
                    if let Some(packet) = self.sessions.read().decrypt(datagram, from, &mut scratch) {
                        packets[count].clear();
                        packets[count].extend_from_slice(&[0; VIRTIO_NET_HDR_LEN]);
                        packets[count].extend_from_slice(packet);
                        count += 1;
                    }
                    self.socket.send(&scratch.outgoing, from);
                    if count == packets.len() {
                        deliver(&mut packets[..std::mem::take(&mut count)]);
                    }
                }
            }
            deliver(&mut packets[..count]);
        }
    }

    fn tick(&self) {
        let mut scratch = Scratch::default();
        let mut stopped = [PollFd::new(self.stopped.as_fd(), PollFlags::POLLIN)];
        while matches!(poll(&mut stopped, TICK_MILLISECONDS), Ok(0) | Err(Errno::EINTR)) {
            self.run_timers(&mut scratch);
        }
    }

    fn run_timers(&self, scratch: &mut Scratch) {
        self.sessions.read().tick(scratch, |datagrams, to| self.socket.send(datagrams, to));
    }
}
