//! `~` at the start of a path. No shell expands it in a file of flags, in a systemd unit or after `--flag=`.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use nix::unistd::User;

/// Makes every path flag of the command and its subcommands take `~`.
pub(crate) fn in_paths(command: clap::Command) -> clap::Command {
    let with_tilde = |arg: clap::Arg| {
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        if is_path { arg.value_parser(PathBufValueParser::new().try_map(expand)) } else { arg }
    };
    command.mut_args(with_tilde).mut_subcommands(in_paths)
}

pub(crate) fn expand(path: PathBuf) -> Result<PathBuf, String> {
    let home_of = |user: &str| match user {
        "" => std::env::home_dir(),
        user => User::from_name(user).ok().flatten().map(|user| user.dir),
    };
    // Earlier releases took `~` for a directory's name, and may have stored data below it.
    if path.exists() { Ok(path) } else { in_home(&path, home_of) }
}

fn in_home(path: &Path, home_of: impl Fn(&str) -> Option<PathBuf>) -> Result<PathBuf, String> {
    let mut parts = path.iter();
    let Some(user) = parts.next().and_then(|first| first.to_str()?.strip_prefix('~')) else {
        return Ok(path.to_owned());
    };
    match home_of(user) {
        Some(home) => Ok(home.iter().chain(parts).collect()),
        None if user.is_empty() => Err("the home directory is unknown; set HOME, or give the full path".to_owned()),
        // As in a shell, `~name` is a file's name unless there is such a user.
        None => Ok(path.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_is_a_home_directory() {
        let home_of = |user: &str| ["", "ann"].contains(&user).then(|| PathBuf::from(format!("/home/{user}x")));
        let expanded = |path: &str| in_home(Path::new(path), home_of).unwrap().display().to_string();
        assert_eq!(["~", "~/data", "~ann/a/b"].map(expanded), ["/home/x", "/home/x/data", "/home/annx/a/b"]);
        for path in ["./~/data", "/~/data", "a~/b", "~nobody/data", "-"] {
            assert_eq!(expanded(path), path);
        }
        assert!(in_home(Path::new("~/data"), |_| None).unwrap_err().contains("set HOME"));
    }
}
