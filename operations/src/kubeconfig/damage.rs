//! Explains a kubeconfig that an editor or a mail has damaged, without quoting its secrets.

use std::path::Path;

use anyhow::{anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::config_file::decode;
use quorate_api::kubeconfig::{Kubeconfig, Section, problem};

/// UTF-8, or the UTF-16 that PowerShell writes and kubectl reads.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    Ok(decode(&std::fs::read(path)?).map_err(anyhow::Error::msg)?.into_owned())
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
