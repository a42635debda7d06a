//! The wall clock of one process, which can be set while it runs. The machine's clock is never touched.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Debian's libfaketime, in its form for programs with threads.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
const FOLDERS: [&str; 3] = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib"];

/// See the module.
#[derive(Clone, Debug)]
pub struct ProcessClock {
    library: PathBuf,
    setting: PathBuf,
}

impl ProcessClock {
    /// A clock that is right, set by the file `setting`.
    pub fn new(setting: &Path) -> Result<Self> {
        let clock = Self { library: Self::library()?, setting: setting.to_owned() };
        clock.set(0)?;
        Ok(clock)
    }

    /// The library that such a process preloads.
    pub fn library() -> Result<PathBuf> {
        let mut candidates = FOLDERS.iter().map(|folder| Path::new(folder).join(LIBRARY));
        candidates.find(|path| path.is_file()).context("clocks cannot be set: install libfaketime")
    }

    /// Let it be ahead of the machine's clock, or behind it. The process notices within a second.
    pub fn set(&self, seconds_ahead: i64) -> Result<()> {
        // The process may read it at any moment: it finds one or the other, never a half.
        let part = self.setting.with_extension("part");
        std::fs::write(&part, format!("{seconds_ahead:+}\n")).with_context(|| format!("{}", part.display()))?;
        std::fs::rename(&part, &self.setting)?;
        Ok(())
    }

    /// What the process is started with.
    pub fn environment(&self) -> [(&'static str, PathBuf); 4] {
        [
            ("LD_PRELOAD", self.library.clone()),
            ("FAKETIME_TIMESTAMP_FILE", self.setting.clone()),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            // Timers of the runtime hang on it.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}
