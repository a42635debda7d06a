use std::io::{BufRead, BufReader, PipeWriter};

use super::*;

fn start(sink: impl Write + Send + 'static) -> Arc<LogQueue> {
    LogQueue::start(sink, |count| format!("gap {count}")).unwrap()
}

#[test]
fn a_stalled_reader_blocks_no_caller_and_finds_every_gap_marked() {
    const LINES: u64 = 1100;
    let (reader, writer) = io::pipe().unwrap();
    let queue = start(writer);

    for number in 0..LINES {
        queue.push(&format!("{number:4096}"));
    }
    assert!(queue.state.lock().bytes <= CAPACITY_BYTES);
    queue.flush();
    assert!(queue.state.lock().bytes <= TAIL_BYTES);

    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let mut written = 0;
    let mut dropped = 0;
    while written + dropped < LINES {
        let line = lines.next().unwrap();
        if let Some(count) = line.strip_prefix("gap ") {
            dropped += count.parse::<u64>().unwrap();
            assert!(written + dropped < LINES, "the last line is kept");
        } else {
            assert_eq!(line.trim().parse(), Ok(written + dropped));
            written += 1;
        }
    }
    assert_eq!(queue.dropped().get(), dropped);
}

struct FailsAtFirst {
    failures: usize,
    pipe: PipeWriter,
}

impl Write for FailsAtFirst {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.failures == 0 {
            return self.pipe.write(bytes);
        }
        self.failures -= 1;
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn failed_writes_are_reported_once_writing_works_again() {
    let (reader, pipe) = io::pipe().unwrap();
    // Two lines, and the notice between them.
    let queue = start(FailsAtFirst { failures: 3, pipe });

    for line in ["a", "b", "c\u{1b}", "d"] {
        queue.push(line);
    }

    let lines: Vec<String> = BufReader::new(reader).lines().take(3).map(Result::unwrap).collect();
    assert_eq!(lines, ["gap 2", r"c\u001b", "d"]);
}
