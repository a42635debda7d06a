//! What this build is.

/// The last commit that changed this program's sources.
pub(crate) const COMMIT: &str = env!("QUORATE_COMMIT");

/// When that commit was made.
pub(crate) const DATE: &str = env!("QUORATE_DATE");

/// Package version and commit.
pub(crate) const TEXT: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("QUORATE_COMMIT"));

/// The lines of `quorate version`.
pub(crate) fn describe() -> String {
    let release = quorate_api::level::release();
    let (version, level) = (env!("CARGO_PKG_VERSION"), quorate_raft_store::FEATURE_LEVEL);
    format!("quorate {version}\ncommit: {COMMIT}\nkubernetes: {release}\nfeature level: {level}\n")
}
