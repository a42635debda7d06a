//! Certificates in files that another program renews. As etcd does, each handshake reads them again: a changed file counts
//! from the next one on, and a broken one changes nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;

/// A flag, and the file that it names.
pub type Named<'a> = (&'static str, &'a Path);

type Make<T> = Box<dyn Fn(&[String]) -> anyhow::Result<T> + Send + Sync>;

/// Something made from the texts of files, and made again once these have changed.
pub struct Followed<T> {
    what: String,
    files: Vec<(&'static str, PathBuf)>,
    make: Make<T>,
    current: Mutex<Current<T>>,
}

struct Current<T> {
    /// The last texts that were looked at, or why there were none: each is validated and logged once.
    seen: Result<Vec<String>, String>,
    /// Of the last ones that were good.
    value: Arc<T>,
}

impl<T> Followed<T> {
    /// `make` is given the texts in the order of `files`.
    pub fn new(
        what: String,
        files: &[Named<'_>],
        make: impl Fn(&[String]) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let files: Vec<_> = files.iter().map(|(flag, path)| (*flag, (*path).to_owned())).collect();
        let texts = read_all(&files)?;
        let current = Current { value: Arc::new(make(&texts)?), seen: Ok(texts) };
        Ok(Self { what, files, make: Box::new(make), current: Mutex::new(current) })
    }

    /// Made from the files as they are now, if that can be. Reads them: not for a thread that must not wait.
    pub fn get(&self) -> Arc<T> {
        let mut current = self.current.lock();
        let found = read_all(&self.files).map_err(|error| format!("{error:#}"));
        if found != current.seen {
            let made = found.clone().and_then(|texts| (self.make)(&texts).map_err(|error| format!("{error:#}")));
            match made {
                Ok(value) => {
                    tracing::info!(what = self.what, "changed certificate files are in use");
                    current.value = Arc::new(value);
                }
                Err(error) => {
                    tracing::error!(
                        what = self.what,
                        error,
                        "certificate files cannot be used; the last good ones stay"
                    );
                }
            }
            current.seen = found;
        }
        Arc::clone(&current.value)
    }
}

fn read_all(files: &[(&'static str, PathBuf)]) -> anyhow::Result<Vec<String>> {
    files.iter().map(|(flag, path)| read(flag, path)).collect()
}

/// The file that `flag` names.
pub fn read(flag: &str, path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("{flag} {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_counts_and_a_broken_one_does_not() {
        let home = tempfile::tempdir().unwrap();
        let (one, two) = (home.path().join("one"), home.path().join("two"));
        std::fs::write(&one, "1").unwrap();
        let sum = |texts: &[String]| Ok(texts.iter().map(|text| text.parse::<u32>()).sum::<Result<u32, _>>()?);
        let files = [("--one", one.as_path()), ("--two", two.as_path())];
        let missing = Followed::new("sum".to_owned(), &files, sum).map(drop).unwrap_err();
        assert_eq!(missing.to_string(), format!("--two {}", two.display()));

        std::fs::write(&two, "2").unwrap();
        let followed = Followed::new("sum".to_owned(), &files, sum).unwrap();
        assert_eq!(*followed.get(), 3);
        std::fs::write(&two, "5").unwrap();
        assert_eq!(*followed.get(), 6);
        std::fs::write(&one, "half-writ").unwrap();
        assert_eq!(*followed.get(), 6);
        std::fs::remove_file(&one).unwrap();
        assert_eq!(*followed.get(), 6);
        std::fs::write(&one, "2").unwrap();
        assert_eq!(*followed.get(), 7);
    }
}
