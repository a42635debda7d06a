//! Arms the seeded bugs of the store, and those of everything else, by their names.

pub(super) fn arm(name: &str) -> anyhow::Result<()> {
    anyhow::ensure!(quorate_env::bugs::COMPILED, "--bug needs a build with the cargo feature seeded-bugs");

    #[cfg(feature = "seeded-bugs")]
    if let Ok(bug) = name.parse() {
        quorate_raft_store::bugs::arm(bug);
    }
    quorate_env::bugs::arm(name);
    Ok(())
}

/// How often the armed bug has happened, which is never if its name is wrong.
pub(super) fn fired() -> u64 {
    #[cfg(feature = "seeded-bugs")]
    if let count @ 1.. = quorate_raft_store::bugs::fired() {
        return count;
    }
    quorate_env::bugs::fired()
}
