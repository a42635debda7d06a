//! Explains a kubeconfig that an editor or a mail has damaged, without quoting its secrets.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::kubeconfig::{Kubeconfig, Section, problem};

/// UTF-8, or the UTF-16 that PowerShell writes and kubectl reads.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(path)?;
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };

    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    text.context("the text is not UTF-8; save the file as UTF-8")
}

/// Names the line that is not YAML, or the field of the context that is not base64.
pub fn check(text: &str, context: Option<&str>) -> anyhow::Result<()> {
    let parsed = Kubeconfig::parse(text.as_bytes());
    let mut file = parsed.map_err(|_quoting| anyhow!("the kubeconfig is not valid YAML: {}", problem(text)))?;
    if let Some(context) = context {
        file.use_context(context);
    }

    for (section, field) in [
        (Section::Cluster, "certificate-authority-data"),
        (Section::User, "client-certificate-data"),
        (Section::User, "client-key-data"),
    ] {
        let data = file.current(section)[field].as_str().unwrap_or_default().replace(['\r', '\n'], "");
        ensure!(STANDARD.decode(data).is_ok(), "{field} is not valid base64; copy the kubeconfig again");
    }

    Ok(())
}
