//! Where `quorate snapshot` finds continuous backups: in a directory, or under a URL.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use quorate_backup::{BucketUrl, DIRECTORY, Repository};
use quorate_env::Env;

use crate::flags::backup::continuous::S3;

pub(super) struct Source {
    pub(super) repository: Repository,
    /// None for a bucket.
    pub(super) directory: Option<PathBuf>,
}

fn url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| text.contains("://") && !path.exists())
}

impl Source {
    /// Anything else is taken for the file of a snapshot.
    pub(super) fn is_one(path: &Path) -> bool {
        url(path).is_some() || path.is_dir()
    }

    /// A data directory stands for its backups.
    pub(super) fn open(path: &Path, s3: &S3, env: &Env) -> anyhow::Result<Self> {
        if let Some(url) = url(path) {
            let url = url.parse::<BucketUrl>().map_err(|why| anyhow!("the URL of the backups: {why}"))?;
            return Ok(Self { repository: Repository::bucket(&s3.settings(url)?, &env.clock)?, directory: None });
        }
        s3.expect_unused("an s3:// URL")?;
        let path = path.canonicalize().with_context(|| path.display().to_string())?;
        if !path.is_dir() {
            bail!("{} is not a directory; `quorate snapshot status` describes a single file", path.display());
        }
        let root = Some(path.join(DIRECTORY)).filter(|below| below.is_dir()).unwrap_or(path);
        Ok(Self { repository: Repository::directory(root.clone()), directory: Some(root) })
    }
}
