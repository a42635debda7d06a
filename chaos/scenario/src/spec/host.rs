//! A machine outside the clusters that runs one image under a DNS name, such as a managed database.

use super::task::read_command;
use crate::yaml::{Checked, Entry, Node, Typed};

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Host {
    /// Of the image.
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) image: String,
    /// The host is ready once it accepts connections here.
    pub(crate) port: u16,
    pub(crate) command: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    /// The directory of the container that outlasts a restart.
    pub(crate) volume: Option<String>,
}

pub(super) const KEYS: [&str; 7] = ["name", "image", "port", "command", "env", "volume", "zone"];
/// By the `quorate` that runs the image, which would answer in its place.
const TAKEN_PORTS: [u16; 2] = [6443, 10250];

pub(super) fn read(node: &Node) -> Checked<Host> {
    let fields = node.fields("a host", &KEYS)?;
    let image = fields.need("image", "postgres:18")?;
    let variable = |entry: &Entry| Ok((entry.key.clone(), entry.value.text()?.to_owned()));

    Ok(Host {
        line: image.line,
        name: read_name(fields.need("name", "db.example.com")?)?,
        image: image.text()?.trim().to_owned(),
        port: read_port(fields.need("port", "5432")?)?,
        command: fields.or("command", Vec::new(), read_command)?,
        env: fields.or("env", Vec::new(), |node| node.entries()?.iter().map(variable).collect())?,
        volume: fields.get("volume").map(read_volume).transpose()?,
    })
}

fn read_name(node: &Node) -> Checked<String> {
    let name = node.text()?.trim().trim_end_matches('.').to_ascii_lowercase();
    if !quorate_api::validate::dns1123_subdomain(&name).is_empty() || name.parse::<std::net::IpAddr>().is_ok() {
        return node.refuse(format!("invalid DNS name {name:?}; write one such as db.example.com"));
    }
    Ok(name)
}

fn read_port(node: &Node) -> Checked<u16> {
    let port = u16::try_from(node.number(1..=usize::from(u16::MAX))?).unwrap_or_default();
    if TAKEN_PORTS.contains(&port) {
        return node.refuse(format!("port {port} is taken on a host; have its program listen on another"));
    }
    Ok(port)
}

fn read_volume(node: &Node) -> Checked<String> {
    let path = node.text()?.trim();
    if !path.starts_with('/') {
        return node
            .refuse(format!("{path:?} is not an absolute path; name a directory of the container, such as /data"));
    }
    Ok(path.to_owned())
}
