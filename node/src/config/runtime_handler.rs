//! RuntimeClass handlers of the node's own containerd.

use std::str::FromStr;

const RUNC: &str = "runc";
const RUNC_SHIM: &str = "io.containerd.runc.v2";

/// Written `NAME=SHIM` (`kata=io.containerd.kata.v2`), or `NAME=PATH` for a program with runc's command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeHandler {
    name: String,
    runtime: String,
}

impl FromStr for RuntimeHandler {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |why: &str| {
            format!("invalid handler {text:?}: {why} (examples: kata=io.containerd.kata.v2, crun=/usr/bin/crun)")
        };
        let (name, runtime) = text.split_once('=').ok_or_else(|| invalid("expected NAME=RUNTIME"))?;
        if !quorate_api::validate::dns1123_label(name).is_empty() {
            return Err(invalid("the name must be a DNS label"));
        }
        let is_plain = runtime.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '"' | '\\'));
        if !is_plain || !(runtime.starts_with('/') || runtime.starts_with("io.containerd.")) {
            return Err(invalid("the runtime must be a containerd shim or an absolute path, without spaces or quotes"));
        }
        Ok(Self { name: name.to_owned(), runtime: runtime.to_owned() })
    }
}

/// The tables for containerd's configuration. Of handlers with one name, the last counts.
pub(crate) fn tables(handlers: &[RuntimeHandler]) -> String {
    // Listing any runtime replaces containerd's built-in list. Without a list, containerd 2 drops the snapshotter too.
    let listed = handlers.iter().map(|handler| (handler.name.as_str(), handler.runtime.as_str()));
    let all: std::collections::BTreeMap<_, _> = [(RUNC, RUNC_SHIM)].into_iter().chain(listed).collect();
    let table = |(name, runtime): (&str, &str)| {
        let table = format!("plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.{name}");
        if runtime.starts_with('/') {
            format!("\n[{table}]\n  runtime_type = \"{RUNC_SHIM}\"\n[{table}.options]\n  BinaryName = \"{runtime}\"\n")
        } else {
            format!("\n[{table}]\n  runtime_type = \"{runtime}\"\n")
        }
    };
    all.into_iter().map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_could_change_the_configuration_is_refused() {
        for text in ["crun", "a.b=/bin/crun", "a=crun", "a=/bin/\"x", "a=/bin/x\ny", "=/bin/crun"] {
            assert!(text.parse::<RuntimeHandler>().unwrap_err().starts_with("invalid handler"), "{text}");
        }
    }
}
