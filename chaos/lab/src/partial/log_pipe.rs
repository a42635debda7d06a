//! A pipe between a process and its log file, whose reader can stall as journald or a terminal can.

use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{Mechanism, threads};

/// Fills the pipe, and is left out of the log.
const FILLER: u8 = 0;
const CHUNK_BYTES: usize = 4096;
const STALLED_POLL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct LogPipe {
    reader: PipeReader,
    /// Locked while the pipe is read.
    log: Mutex<File>,
    stalls: AtomicUsize,
}

impl LogPipe {
    /// A thread copies to `log` until every writer is closed.
    pub(crate) fn open(log: File) -> Result<(Arc<Self>, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let pipe = Arc::new(Self { reader, log: Mutex::new(log), stalls: AtomicUsize::new(0) });

        let copied = Arc::clone(&pipe);
        std::thread::Builder::new().name("log-reader".to_owned()).spawn(move || copied.copy())?;

        Ok((pipe, writer))
    }

    fn copy(&self) {
        while self.drain() {
            if self.is_stalled() {
                std::thread::sleep(STALLED_POLL);
            } else {
                // An interrupted wait only costs another round.
                poll(&mut [PollFd::new(self.reader.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).ok();
            }
        }
    }

    fn is_stalled(&self) -> bool {
        self.stalls.load(Ordering::SeqCst) > 0
    }

    /// Copies what the pipe holds, unless it is stalled. Returns whether more can come.
    pub(crate) fn drain(&self) -> bool {
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        let mut chunk = [0; CHUNK_BYTES];

        while !self.is_stalled() {
            let length = match (&self.reader).read(&mut chunk) {
                Ok(0) => return false,
                Ok(length) => length,
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            };
            let text: Vec<u8> = chunk[..length].iter().copied().filter(|byte| *byte != FILLER).collect();
            if let Err(error) = log.write_all(&text) {
                tracing::warn!(%error, "cannot write a member's log");
            }
        }

        true
    }

    pub(super) fn stall(self: &Arc<Self>, pid: u32) -> Result<StalledLog> {
        let _no_reads = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        self.fill()?;
        self.stalls.fetch_add(1, Ordering::SeqCst);

        Ok(StalledLog { pid, pipe: Some(Arc::clone(self)) })
    }

    /// Returns how many bytes were free.
    fn fill(&self) -> io::Result<usize> {
        // A new open file description leaves the process's own end blocking.
        let path = format!("/proc/self/fd/{}", self.reader.as_raw_fd());
        let mut writer = File::options().write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;

        let mut filled = 0;
        for chunk in [&[FILLER; CHUNK_BYTES][..], &[FILLER]] {
            loop {
                match writer.write(chunk) {
                    Ok(length) => filled += length,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }
        }

        Ok(filled)
    }
}

#[derive(Debug)]
pub(super) struct StalledLog {
    pid: u32,
    pipe: Option<Arc<LogPipe>>,
}

impl Mechanism for StalledLog {
    fn evidence(&self) -> Result<Option<String>> {
        let Some(pipe) = &self.pipe else { return Ok(None) };
        let is_blocked = |thread: &threads::Thread| {
            let waits_in = std::fs::read_to_string(format!("/proc/{}/task/{}/wchan", self.pid, thread.id));
            waits_in.is_ok_and(|function| function.contains("pipe_write"))
        };
        let blocked = threads::list(self.pid).into_iter().filter(is_blocked).count();

        Ok((pipe.fill()? == 0).then(|| format!("the log's pipe stayed full; threads that waited for it: {blocked}")))
    }

    fn heal(&mut self) -> Result<()> {
        if let Some(pipe) = self.pipe.take() {
            pipe.stalls.fetch_sub(1, Ordering::SeqCst);
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn a_stall_keeps_the_pipe_full_and_leaves_no_trace_in_the_log() {
        let (log, log_writer) = io::pipe().unwrap();
        let (pipe, mut writer) = LogPipe::open(OwnedFd::from(log_writer).into()).unwrap();
        writer.write_all(b"before\n").unwrap();

        let mut stalled = pipe.stall(std::process::id()).unwrap();
        pipe.drain();
        assert!(stalled.evidence().unwrap().is_some());

        stalled.heal().unwrap();
        writer.write_all(b"after\n").unwrap();
        drop((pipe, writer));
        assert_eq!(io::read_to_string(log).unwrap(), "before\nafter\n");
    }
}
