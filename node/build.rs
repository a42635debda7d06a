//! Compiles the gRPC interfaces without needing `protoc` on the machine.

use tonic_prost_build::{Builder, configure};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    compile(&["cri", "events", "health", "snapshots", "csi", "registration", "dra"], configure().build_server(false))?;
    compile(&["device_plugin", "pod_resources"], configure())
}

fn compile(names: &[&str], builder: Builder) -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(names.iter().map(|name| format!("proto/{name}.proto")), ["proto"])?;
    builder.btree_map(".").compile_fds(descriptors)?;
    Ok(())
}
