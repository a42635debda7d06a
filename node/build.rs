//! Compiles the gRPC interfaces without needing `protoc` on the machine.

use std::path::PathBuf;

use tonic_prost_build::{Builder, configure};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let clients = configure().build_server(false);
    compile(&["cri", "events", "health", "snapshots", "csi", "registration", "dra"], out.clone(), clients.clone())?;
    compile(&["device_plugin", "pod_resources"], out.clone(), configure())?;
    // The released subset of the CRI has the same package name, so it needs a directory of its own.
    compile(&["compat/cri"], out.join("compat"), clients)
}

fn compile(names: &[&str], out: PathBuf, builder: Builder) -> Result<(), Box<dyn std::error::Error>> {
    std::fs::create_dir_all(&out)?;
    let descriptors = protox::compile(names.iter().map(|name| format!("proto/{name}.proto")), ["proto"])?;
    builder.btree_map(".").out_dir(out).compile_fds(descriptors)?;
    Ok(())
}
