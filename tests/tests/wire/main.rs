//! What is on the wire, beside upstream: the encodings against its golden files and against a kube-apiserver, and the
//! documents by which the server describes itself.
//!
//! `cargo test --workspace --test wire -- NAME` runs the tests whose name contains NAME.

mod documents;
mod encodings;
mod golden;
mod pair;

use std::process::ExitCode;

use anyhow::Result;
use quorate_tests::runner::Runner;

use pair::Pair;

type Test = fn(&Pair) -> Result<()>;

const BESIDE_THE_PEER: [(&str, Test); 9] = [
    ("what kube-apiserver holds is encoded as it encodes it", encodings::same_bytes),
    ("answers are negotiated alike", encodings::negotiation),
    ("bodies are read alike", encodings::bodies),
    ("discovery", documents::discovery),
    ("OpenAPI as JSON", documents::openapi),
    ("OpenAPI as protobuf", documents::openapi_protobuf),
    ("ETags and hashed URLs", documents::caching),
    ("kubectl explain", documents::explain),
    ("OpenAPI of custom resources", documents::custom),
];

fn main() -> ExitCode {
    let mut runner = Runner::new("wire");
    runner.set_ignore_reason(Some("needs a peer: make peer-servers"));
    runner.test("golden files of k8s.io/api", |_| golden::round_trip());
    if let Err(error) = beside_the_peer(&mut runner) {
        runner.fail("both servers start and stop", &error);
    }
    runner.conclude()
}

fn beside_the_peer(runner: &mut Runner) -> Result<()> {
    let chosen: Vec<_> = BESIDE_THE_PEER.iter().filter(|(name, _)| runner.select(name)).collect();
    if chosen.is_empty() {
        return Ok(());
    }
    let pair = Pair::start(&runner.directory.join("servers"))?;
    for (name, test) in chosen {
        runner.test(name, |_| test(&pair));
    }
    pair.stop()
}
