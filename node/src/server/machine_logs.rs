//! `/logs/`: the files below the machine's `/var/log`, as the kubelet serves them.

use std::fmt::Write;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio_util::io::ReaderStream;

use super::{Node, Refusal};

const ROOT: &str = "/var/log";
const LISTED_MAX: usize = 10_000;

#[derive(Debug)]
enum Found {
    File(File),
    Listing(String),
}

pub(super) async fn serve(State(node): State<Node>, uri: Uri) -> Result<Response, Refusal> {
    if node.runtime.is_simulated() {
        return Err(Refusal::not_found("a simulated node has no log files".to_owned()));
    }
    if uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(Refusal(
            StatusCode::BAD_REQUEST,
            "log queries are not supported; name a file below /logs/".to_owned(),
        ));
    }
    let path = percent_decode_str(uri.path().trim_start_matches("/logs/")).decode_utf8_lossy().into_owned();
    let missing = Refusal::not_found(format!("{ROOT} has no file {path:?}"));
    match quorate_env::blocking(move || find(Path::new(ROOT), &path)).await.ok_or(missing)? {
        Found::Listing(page) => Ok(Html(page).into_response()),
        Found::File(file) => {
            let body = Body::from_stream(ReaderStream::new(tokio::fs::File::from_std(file)));
            let headers = [(header::CONTENT_TYPE, "text/plain"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
            Ok((headers, body).into_response())
        }
    }
}

/// Pods that mount the directory can plant links in it. So the path is opened first, in a way that has no effect on a device or
/// a pipe, and its real place is checked then.
fn find(root: &Path, path: &str) -> Option<Found> {
    let handle = File::options().read(true).custom_flags(nix::libc::O_PATH).open(root.join(path)).ok()?;
    let opened = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
    if !std::fs::read_link(&opened).ok()?.starts_with(root.canonicalize().ok()?) {
        return None;
    }
    if handle.metadata().ok()?.is_file() {
        return File::open(&opened).ok().map(Found::File);
    }
    let mut unlisted = std::fs::read_dir(&opened).ok()?.flatten();
    let mut entries: Vec<_> = unlisted.by_ref().take(LISTED_MAX).collect();
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut page = "<pre>\n".to_owned();
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        let (link, text) =
            (utf8_percent_encode(&name, NON_ALPHANUMERIC), name.replace('&', "&amp;").replace('<', "&lt;"));
        writeln!(page, "<a href=\"{link}{slash}\">{text}{slash}</a>").ok()?;
    }
    if unlisted.next().is_some() {
        writeln!(page, "This directory has more than {LISTED_MAX} entries; the others are not listed.").ok()?;
    }
    Some(Found::Listing(page + "</pre>\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lies_below_the_root_is_served_and_names_stay_text() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("log");
        std::fs::create_dir(&root).unwrap();
        std::fs::write(root.join("<a>"), "line").unwrap();
        std::fs::write(home.path().join("secret"), "").unwrap();
        std::os::unix::fs::symlink("../secret", root.join("link")).unwrap();

        assert!(matches!(find(&root, "<a>"), Some(Found::File(_))));
        for outside in ["link", "../secret", "..", home.path().join("secret").to_str().unwrap()] {
            assert!(find(&root, outside).is_none(), "{outside}");
        }
        let Some(Found::Listing(page)) = find(&root, "") else { panic!("no listing") };
        assert_eq!(page, "<pre>\n<a href=\"%3Ca%3E\">&lt;a></a>\n<a href=\"link\">link</a>\n</pre>\n");
    }
}
