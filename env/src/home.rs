//! `~` and `~USER` at the start of a path. No shell expands them in a file, in a systemd unit or after `--flag=`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::unistd::{User, geteuid};

/// Whose home directory a bare `~` is. The two differ only under sudo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// `$HOME`. For flags: a data directory must be the same whether sudo or systemd starts the server.
    Process,
    /// That of the user who ran sudo. For the files that a scenario names.
    SudoUser,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the home directory is unknown; set HOME, or give the full path")]
pub struct UnknownHome;

/// Any other path is returned unchanged.
pub fn expand(path: &Path, home: Home) -> Result<PathBuf, UnknownHome> {
    // Earlier releases took `~` in a flag for a directory's name, and may have stored data below it.
    if home == Home::Process && path.exists() {
        return Ok(path.to_owned());
    }

    let home_of = |user: &str| Some(User::from_name(user).ok()??.dir);
    let sudo_user = std::env::var("SUDO_USER").ok().filter(|_| home == Home::SudoUser && geteuid().is_root());
    expand_with(path, &|user| match user {
        "" => sudo_user.as_deref().and_then(home_of).or_else(std::env::home_dir),
        user => home_of(user),
    })
}

/// `home_of` gets the name after the `~`, which may be empty.
pub fn expand_with(path: &Path, home_of: &dyn Fn(&str) -> Option<PathBuf>) -> Result<PathBuf, UnknownHome> {
    let Some(user) = path.iter().next().and_then(|first| first.to_str()?.strip_prefix('~')) else {
        return Ok(path.to_owned());
    };
    let Some(home) = home_of(user) else {
        // As in a shell, `~name` is a file's name unless there is such a user.
        return if user.is_empty() { Err(UnknownHome) } else { Ok(path.to_owned()) };
    };

    let rest = &path.as_os_str().as_bytes()[1 + user.len()..];
    let slashes = rest.iter().take_while(|byte| **byte == b'/').count();
    Ok(if rest.is_empty() { home } else { home.join(OsStr::from_bytes(&rest[slashes..])) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_is_a_home_directory() {
        let home_of = |user: &str| ["", "ann"].contains(&user).then(|| PathBuf::from(format!("/home/{user}x")));
        let expanded = |path: &str| expand_with(Path::new(path), &home_of).unwrap().display().to_string();

        assert_eq!(["~", "~/data", "~ann/a/b"].map(expanded), ["/home/x", "/home/x/data", "/home/annx/a/b"]);
        assert_eq!(["~/", "~//data/"].map(expanded), ["/home/x/", "/home/x/data/"]);
        for path in ["./~/data", "/~/data", "a~/b", "~nobody/data", "-", ""] {
            assert_eq!(expanded(path), path);
        }
        assert_eq!(expand_with(Path::new("~/data"), &|_| None), Err(UnknownHome));
    }
}
