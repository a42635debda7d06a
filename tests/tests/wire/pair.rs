//! kube-apiserver with CBOR switched on, Quorate beside it, and how what they say differs.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Result, ensure};
use http::{Request, Response};
use http_body_util::BodyExt;
use kube::config::{KubeConfigOptions, Kubeconfig};
use quorate_api::quote::clip;
use quorate_demo::kubectl::Kubectl;
use quorate_tests::peer::{self, Server};
use serde_json::Value;
use tokio::runtime::Runtime;

pub(crate) const JSON: &str = "application/json";
pub(crate) const YAML: &str = "application/yaml";
pub(crate) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(crate) const CBOR: &str = "application/cbor";
const SHOWN_BYTES: usize = 400;

pub(crate) type Answer = Response<Vec<u8>>;

pub(crate) struct Pair {
    pub(crate) theirs: Side,
    pub(crate) ours: Side,
}

pub(crate) struct Side {
    pub(crate) kubectl: Kubectl,
    server: Server,
    client: kube::Client,
    runtime: Rc<Runtime>,
}

impl Pair {
    pub(crate) fn start(directory: &Path) -> Result<Self> {
        let programs = peer::programs(&["kubectl", "kube-apiserver", "etcd"])?;
        let runtime = Rc::new(tokio::runtime::Builder::new_current_thread().enable_all().build()?);
        let side = |mut server: Server| {
            let kubectl = server.kubectl(&programs);
            server.await_ready(&kubectl)?;
            let client = runtime.block_on(async {
                let file = Kubeconfig::read_from(&server.kubeconfig)?;
                let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
                anyhow::Ok(kube::Client::try_from(config)?)
            })?;
            anyhow::Ok(Side { kubectl, server, client, runtime: Rc::clone(&runtime) })
        };
        let gate = "--feature-gates=CBORServingAndStorage=true";
        let theirs = Server::kube_apiserver_with(&programs, &directory.join("kube-apiserver"), gate)?;
        let alone = ["--without", "scheduler,controllers,dns,metrics", "--legacy-apis", "false", "--pod-groups=false"];
        let ours =
            Server::quorate_from(&quorate_demo::tools::quorate_binary()?, &directory.join("quorate"), None, &alone)?;
        Ok(Self { theirs: side(theirs)?, ours: side(ours)? })
    }

    pub(crate) fn stop(mut self) -> Result<()> {
        self.ours.server.process.stop_well()?;
        self.theirs.server.process.stop_well()
    }

    /// A line for each place where what is seen of the two sides differs.
    pub(crate) fn compare(&self, what: &str, look: impl Fn(&Side) -> Result<Value>) -> Result<Vec<String>> {
        Ok(differences(&format!("{what} "), &look(&self.theirs)?, &look(&self.ours)?))
    }
}

impl Side {
    pub(crate) fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Answer> {
        let request = headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
        let request = request.method(method).uri(path).body(body.to_vec().into())?;
        self.runtime.block_on(async {
            let (head, body) = self.client.send(request).await?.into_parts();
            Ok(Response::from_parts(head, body.collect().await?.to_bytes().to_vec()))
        })
    }

    pub(crate) fn get(&self, path: &str, accept: &str) -> Result<Answer> {
        self.send("GET", path, &[("accept", accept)], b"")
    }

    pub(crate) fn json(&self, path: &str) -> Result<Value> {
        let answer = self.get(path, JSON)?;
        ensure!(answer.status().is_success(), "{path}: {}", answer.status());
        Ok(serde_json::from_slice(answer.body())?)
    }
}

pub(crate) fn header(answer: &Answer, name: &str) -> String {
    let values = answer.headers().get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    values.collect::<Vec<_>>().join(", ")
}

/// A null is as good as nothing.
pub(crate) fn differences(at: &str, theirs: &Value, ours: &Value) -> Vec<String> {
    match (theirs, ours) {
        _ if theirs == ours => Vec::new(),
        (Value::Object(one), Value::Object(other)) => {
            let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
            names
                .into_iter()
                .flat_map(|name| differences(&format!("{at}/{name}"), &theirs[name], &ours[name]))
                .collect()
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            (0..one.len()).flat_map(|index| differences(&format!("{at}/{index}"), &one[index], &other[index])).collect()
        }
        _ => vec![format!("{at}: theirs {}, ours {}", clip(theirs, SHOWN_BYTES), clip(ours, SHOWN_BYTES))],
    }
}

/// Around the first byte that differs.
pub(crate) fn byte_difference(what: &str, theirs: &[u8], ours: &[u8]) -> Option<String> {
    let same = theirs.iter().zip(ours).take_while(|(one, other)| one == other).count();
    let shown = |bytes: &[u8]| clip(bytes[same.saturating_sub(40)..].escape_ascii(), SHOWN_BYTES);
    (theirs != ours).then(|| format!("{what}, byte {same}: theirs {}, ours {}", shown(theirs), shown(ours)))
}

/// Changes every value, inner ones last.
pub(crate) fn each(value: &mut Value, change: &impl Fn(&mut Value)) {
    change(value);
    match value {
        Value::Object(members) => members.values_mut().for_each(|inner| each(inner, change)),
        Value::Array(items) => items.iter_mut().for_each(|inner| each(inner, change)),
        _ => {}
    }
}

pub(crate) fn none(found: &[String]) -> Result<()> {
    ensure!(found.is_empty(), "{} differences:\n{}", found.len(), found.join("\n"));
    Ok(())
}
