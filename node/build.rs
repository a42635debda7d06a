//! Compiles the gRPC interfaces without needing `protoc` on the machine.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    compile(&["cri", "events", "health", "snapshots", "csi", "registration", "dra"], out.clone(), false)?;
    compile(&["device_plugin", "pod_resources"], out.clone(), true)?;
    // The released subset of the CRI has the same package name, so it needs a directory of its own.
    compile(&["compat/cri"], out.join("compat"), false)
}

fn compile(names: &[&str], out: PathBuf, has_servers: bool) -> Result<(), Box<dyn std::error::Error>> {
    std::fs::create_dir_all(&out)?;
    let descriptors = protox::compile(names.iter().map(|name| format!("proto/{name}.proto")), ["proto"])?;
    tonic_prost_build::configure().build_server(has_servers).btree_map(".").out_dir(out).compile_fds(descriptors)?;
    Ok(())
}
