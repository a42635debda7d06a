//! The audit log and its backups, which are named as upstream's are: `audit-2026-01-02T03-04-05.678.log`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use tokio::sync::Notify;

use super::{Log, event};

const STAMP: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const STANDARD_OUTPUT: &str = "-";

/// The file is opened for each batch, so other programs may move it away at any time.
#[derive(Clone, Debug)]
pub(super) struct Rotating {
    log: Log,
    /// Of the last backup; two must never get one name.
    stamp: Timestamp,
    /// Signals that [`Rotating::tidy`] is due.
    pub(super) rotated: Arc<Notify>,
}

fn private(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

impl Rotating {
    pub(super) fn open(log: Log) -> io::Result<Self> {
        let file = Self { log, stamp: Timestamp::UNIX_EPOCH, rotated: Arc::default() };
        if file.log.path != Path::new(STANDARD_OUTPUT) {
            fs::create_dir_all(file.folder())?;
            private(&file.log.path)?;
        }
        Ok(file)
    }

    fn folder(&self) -> &Path {
        self.log.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    pub(super) fn append(&mut self, lines: &[u8], now: Timestamp) -> io::Result<()> {
        let legacy = || lines.split(|byte| *byte == b'\n').filter_map(event::legacy).collect::<String>();
        let legacy = self.log.legacy_format.then(legacy);
        let lines = legacy.as_ref().map_or(lines, String::as_bytes);
        if self.log.path == Path::new(STANDARD_OUTPUT) {
            return io::stdout().lock().write_all(lines);
        }
        let mut file = private(&self.log.path)?;
        let mut length = file.metadata()?.len();
        let is_full = self.log.max_bytes > 0 && length > 0 && length + lines.len() as u64 > self.log.max_bytes;
        if is_full {
            // Backups are pruned by name, so the newest must sort last although the clock has gone back.
            let newest = self.backups().unwrap_or_default().pop().map_or(self.stamp, |(time, ..)| time.max(self.stamp));
            self.stamp = now.max(newest + Duration::from_millis(1));
            let (before, after) = self.around_stamp();
            fs::rename(&self.log.path, self.folder().join(format!("{before}{}{after}", self.stamp.strftime(STAMP))))?;
            self.rotated.notify_one();
            (file, length) = (private(&self.log.path)?, 0);
        }
        // Half a line on a full disk would spoil the next one too.
        file.write_all(lines).or_else(|error| file.set_len(length).and(Err(error)))
    }

    fn around_stamp(&self) -> (String, String) {
        let path = &self.log.path;
        let extension = path.extension().map(|extension| format!(".{}", extension.display()));
        (format!("{}-", path.file_stem().unwrap_or_default().display()), extension.unwrap_or_default())
    }

    /// Each one's time, whether it is compressed, and its path; the oldest first.
    fn backups(&self) -> io::Result<Vec<(Timestamp, bool, PathBuf)>> {
        let (before, after) = self.around_stamp();
        let mut backups = Vec::new();
        for entry in fs::read_dir(self.folder())? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let plain = name.strip_suffix(".gz");
            let stamp = plain.unwrap_or(&name).strip_prefix(&before).and_then(|rest| rest.strip_suffix(&after));
            let time = stamp.and_then(|stamp| Offset::UTC.to_timestamp(DateTime::strptime(STAMP, stamp).ok()?).ok());
            backups.extend(time.map(|time| (time, plain.is_some(), self.folder().join(&name))));
        }
        backups.sort_unstable();
        Ok(backups)
    }

    /// Compresses and removes backups. It can take seconds, so it runs beside the writes that requests wait for.
    pub(super) fn tidy(&self, now: Timestamp) -> io::Result<()> {
        let backups = self.backups()?;
        let Log { max_backups, max_age, .. } = self.log;
        for (newer, (time, is_compressed, path)) in backups.into_iter().rev().enumerate() {
            let age = Duration::try_from(now.duration_since(time)).unwrap_or_default();
            if (max_backups > 0 && newer >= max_backups) || (!max_age.is_zero() && age > max_age) {
                fs::remove_file(path)?;
            } else if self.log.compress && !is_compressed {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

fn compress(path: &Path) -> io::Result<()> {
    let mut name = PathBuf::from(path);
    name.as_mut_os_string().push(".gz");
    let packed = private(&name)?;
    // An earlier attempt may have been cut short.
    packed.set_len(0)?;
    let mut encoder = GzEncoder::new(packed, Compression::fast());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names and contents after a line was written at each of these seconds, into files that hold two.
    fn after(log: Log, seconds: &[i64]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let mut file = Rotating::open(Log { path: dir.path().join("a.log"), max_bytes: 4, ..log }).unwrap();
        for (number, second) in seconds.iter().enumerate() {
            let now = Timestamp::from_second(*second).unwrap();
            file.append(format!("{number}\n").as_bytes(), now).unwrap();
            file.tidy(now).unwrap();
        }
        let show = |path: PathBuf| {
            let unpacked = io::read_to_string(flate2::read::GzDecoder::new(File::open(&path).unwrap()));
            let text = unpacked.or_else(|_plain| fs::read_to_string(&path)).unwrap();
            format!("{} {}", path.file_name().unwrap().display(), text.replace('\n', ""))
        };
        let mut all: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| show(entry.unwrap().path())).collect();
        all.sort();
        all
    }

    #[test]
    fn backups_are_kept_by_number_and_age() {
        assert_eq!(
            after(Log { max_backups: 2, compress: true, ..Log::default() }, &[1; 7]),
            ["a-1970-01-01T00-00-01.001.log.gz 23", "a-1970-01-01T00-00-01.002.log.gz 45", "a.log 6"]
        );
        assert_eq!(
            after(Log { max_age: Duration::from_secs(10), ..Log::default() }, &[1, 2, 3, 4, 20]),
            ["a-1970-01-01T00-00-20.000.log 23", "a.log 4"]
        );
    }

    #[test]
    fn a_restart_under_an_earlier_clock_keeps_the_newest_backup() {
        let dir = tempfile::tempdir().unwrap();
        let log = || Log { path: dir.path().join("a.log"), max_bytes: 2, max_backups: 1, ..Log::default() };
        for (line, second) in [("0\n", 9), ("1\n", 9), ("2\n", 1)] {
            let mut file = Rotating::open(log()).unwrap();
            let now = Timestamp::from_second(second).unwrap();
            file.append(line.as_bytes(), now).unwrap();
            file.tidy(now).unwrap();
        }
        assert_eq!(fs::read_to_string(dir.path().join("a-1970-01-01T00-00-09.001.log")).unwrap(), "1\n");
    }
}
