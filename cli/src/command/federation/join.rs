//! `quorate federation join`: stores a member's kubeconfig on the hub, writes its Cluster, and waits until the hub has
//! accepted the member and exchanged that credential for an account of its own.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use quorate_env::Env;
use quorate_federation::client::{Client, Request, api_client, text};
use quorate_federation::cluster::{self, ALL, API_VERSION, CLUSTERS, Cluster, KUBECONFIG_KEY, NAMESPACE, SECRETS};
use quorate_federation::credentials;
use quorate_operations::kubeconfig::damage;
use serde_json::{Value, json};

use crate::flags::commands::{self, Output};
use crate::{command, flags};

pub(super) const POLL: Duration = Duration::from_millis(100);
const START_LIMIT: Duration = Duration::from_secs(60);

/// The hub that a command talks to.
#[derive(Debug, Args)]
pub(crate) struct Hub {
    /// The hub's kubeconfig [default: $KUBECONFIG, else DATA-DIR/kubeconfig, else ~/.kube/config;
    /// a command that writes uses kubectl's cluster, or refuses].
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

/// What `join` and `token` write into a Cluster. A flag that is left out keeps the current value.
#[derive(Debug, Args)]
pub(crate) struct Description {
    /// The member cluster's name in the federation: a DNS label.
    pub name: String,
    /// Placements spread over regions, and services prefer their own.
    #[arg(long)]
    region: Option<String>,
    /// A label by which Placements can select the cluster.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    label: Vec<String>,
    /// Clusters with the same network name can route to each other's pods. Others use node ports.
    #[arg(long, value_name = "NAME")]
    network: Option<String>,
    /// Other clusters cannot reach this one's nodes: it imports services and exports none.
    #[arg(long)]
    import_only: bool,
    /// In an upstream cluster, open the node ports of exports without the firewall, to any client that reaches a node.
    #[arg(long)]
    open_node_ports: bool,
    /// The source addresses of this cluster's nodes as other clusters see them, if they are behind NAT.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    egress_range: Vec<ipnet::IpNet>,
    /// Send the traffic of services between this cluster and any other through WireGuard (UDP port 51871), never in
    /// clear text.
    #[arg(long)]
    encrypt: bool,
    /// The cluster's share of hashed namespaces, from 1 to 100 [default: 1].
    #[arg(long)]
    weight: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    #[command(flatten)]
    description: Description,
    /// An administrator's kubeconfig of the member cluster, with embedded credentials or an exec plugin. The hub uses it
    /// to create a ServiceAccount for itself, and keeps only that account's token, which it renews.
    #[arg(long, value_name = "FILE")]
    member_kubeconfig: PathBuf,
    /// Keep the kubeconfig's own credential, and create no account. The hub cannot renew it.
    #[arg(long)]
    keep_credential: bool,
    /// The context to take from that file [default: its current context].
    #[arg(long, value_name = "NAME")]
    member_context: Option<String>,
    /// How long to wait for the hub to reach the member cluster before the join is undone; 0 does not wait.
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = flags::duration)]
    timeout: Duration,
    #[command(flatten)]
    hub: Hub,
}

impl Hub {
    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        let flags = commands::Client { kubeconfig: self.kubeconfig.clone(), output: Output::Text };
        let hub = api_client(command::token::connect(&flags).await?, Env::real()).repeating();
        if serves_clusters(&hub).await? {
            return Ok(hub);
        }

        // A new hub answers before it has installed its kinds.
        await_ready(&hub).await?;
        let is_hub = serves_clusters(&hub).await?;
        ensure!(is_hub, "this cluster is not a federation hub: point --kubeconfig at one started with --hub");
        Ok(hub)
    }
}

async fn serves_clusters(hub: &Client) -> anyhow::Result<bool> {
    let served = hub.get(&format!("/apis/{API_VERSION}")).await.context("cannot reach the hub")?;
    Ok(served.is_some_and(|served| {
        served["resources"].as_array().into_iter().flatten().any(|resource| resource["name"] == "clusters")
    }))
}

async fn await_ready(hub: &Client) -> anyhow::Result<()> {
    let clock = &hub.env().clock;
    let deadline = clock.now() + START_LIMIT;

    while let Err(error) = hub.open(&Request::get("/readyz")).await {
        ensure!(clock.now() < deadline, "this cluster serves no federation API and is not ready: {error}");
        clock.sleep(POLL).await;
    }
    Ok(())
}

impl Description {
    /// The Cluster as these flags describe it. It also serves as a merge patch.
    pub(super) fn object(&self, mut spec: Value) -> anyhow::Result<Value> {
        let name = &self.name;
        let problems = quorate_api::validate::dns1123_label(name);
        ensure!(problems.is_empty(), "invalid cluster name {name:?}: {}", problems.join("; "));
        ensure!(name != ALL, "the name {ALL:?} is reserved for the view over all members; choose another");
        let given = [
            ("region", json!(self.region)),
            ("network", json!(self.network)),
            ("weight", json!(self.weight)),
            ("importOnly", json!(self.import_only.then_some(true))),
            ("encrypt", json!(self.encrypt.then_some(true))),
            ("egressRanges", json!(Some(&self.egress_range).filter(|ranges| !ranges.is_empty()))),
        ];
        for (field, value) in given.into_iter().filter(|(_, value)| !value.is_null()) {
            spec[field] = value;
        }
        let mut labels = json!({});
        for label in &self.label {
            let (key, value) =
                label.split_once('=').with_context(|| format!("--label {label:?}: expected KEY=VALUE"))?;
            labels[key] = json!(value);
        }

        let mut metadata = json!({"name": name, "labels": labels});
        if self.open_node_ports {
            metadata["annotations"][cluster::OPEN_NODE_PORTS_ANNOTATION] = json!("true");
        }
        Ok(json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": metadata, "spec": spec}))
    }
}

/// Makes the hub refuse a field that its definitions lack, such as `encrypt`, instead of dropping it.
pub(super) fn strict(request: Request) -> Request {
    request.query("fieldValidation", "Strict")
}

/// A leave goes on after its command was interrupted, and nothing cancels it.
pub(super) fn ensure_stays(cluster: &Value, name: &str) -> anyhow::Result<()> {
    let is_leaving = cluster["metadata"]["deletionTimestamp"].is_string();
    ensure!(!is_leaving, "cluster {name} is leaving; join it again once `kubectl get cluster {name}` finds nothing");
    Ok(())
}

/// Creates or patches a Cluster. Returns it, and its previous form if it had one.
pub(super) async fn write(hub: &Client, name: &str, object: &Value) -> anyhow::Result<(Cluster, Option<Value>)> {
    let path = CLUSTERS.path("", name);
    let previous = hub.get(&path).await?;
    let written = match &previous {
        None => hub.request(&strict(Request::post(cluster::PATH, object))).await?,
        Some(previous) => {
            ensure_stays(previous, name)?;
            hub.request(&strict(Request::merge_patch(&path, object))).await?
        }
    };
    Ok((serde_json::from_value(written)?, previous))
}

pub(super) fn run(flags: &Join) -> anyhow::Result<()> {
    let file = || format!("--member-kubeconfig {}", flags.member_kubeconfig.display());
    let text = damage::read_text(&flags.member_kubeconfig).with_context(file)?;
    damage::check(&text, flags.member_context.as_deref()).with_context(file)?;
    let folder = flags.member_kubeconfig.parent().with_context(file)?;

    command::block_on(Box::pin(async {
        let kubeconfig =
            credentials::plugin::resolve(&text, flags.member_context.as_deref(), folder, &Env::real().clock).await;
        join(flags, &kubeconfig.map_err(anyhow::Error::msg).with_context(file)?).await
    }))
}

/// Each join has a Secret of its own, so a credential that fails can be replaced by the previous one again.
async fn join(flags: &Join, kubeconfig: &Value) -> anyhow::Result<()> {
    let name = &flags.description.name;
    let secret_name = format!("{name}-{}", Env::real().random.suffix(5));
    let object = flags.description.object(json!({"mode": "Direct", "secretRef": {"name": secret_name}}))?;
    let hub = flags.hub.connect().await?;
    cluster::create_namespace(&hub).await?;
    let annotations = json!({(credentials::EXCHANGE_ANNOTATION): (!flags.keep_credential).to_string()});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret_name, "annotations": annotations},
        "data": {KUBECONFIG_KEY: STANDARD.encode(kubeconfig.to_string())},
    });
    hub.create(&SECRETS.collection(NAMESPACE), &secret).await?;
    let secret_path = SECRETS.path(NAMESPACE, &secret_name);
    let (cluster, previous) = match write(&hub, name, &object).await {
        Ok(written) => written,
        Err(error) => {
            hub.delete(&secret_path, None).await?;
            return Err(error);
        }
    };
    hub.patch(&secret_path, &json!({"metadata": {"ownerReferences": [cluster.owner_reference()]}})).await?;
    if let Some(problem) = verdict(&hub, &cluster, flags.timeout).await? {
        undo(&hub, &cluster, previous.as_ref()).await?;
        hub.delete(&secret_path, None).await?;
        bail!("cluster {name} was not {}: {problem}", if previous.is_some() { "changed" } else { "joined" });
    }
    let old = previous.as_ref().and_then(|previous| previous["spec"]["secretRef"]["name"].as_str());
    if let Some(old) = old.map(|old| SECRETS.path(NAMESPACE, old)) {
        // A Secret that the user wrote by hand is theirs to delete.
        let owners = hub.get(&old).await?.map(|secret| secret["metadata"]["ownerReferences"].clone());
        if owners == Some(json!([cluster.owner_reference()])) {
            hub.delete(&old, None).await?;
        }
    }
    let joined = format!("cluster {name} {}\n", if previous.is_some() { "updated" } else { "joined" });
    if flags.timeout.is_zero() && !flags.keep_credential {
        command::print(&format!("{joined}the hub will create its account there once it reaches the cluster\n"))?;
        return Ok(());
    }
    let account = if flags.keep_credential {
        Err("without --keep-credential it gets an account of its own".to_owned())
    } else {
        account(&hub, &cluster, flags.timeout).await?
    };
    command::print(&joined)?;
    match account {
        Ok(account) => {
            command::print(&format!(
                "the hub uses the ServiceAccount {NAMESPACE}/{account} there, and renews its token\n"
            ))?;
        }
        Err(why) => {
            let expiry = credentials::expiry(kubeconfig);
            let expires = expiry.map_or("does not say when it expires".to_owned(), |time| format!("expires at {time}"));
            warn(&format!("the hub cannot renew the given credential, which {expires}; {why}"));
        }
    }
    Ok(())
}

pub(super) fn warn(text: &str) {
    quorate_terminal::answer::diagnostic(&format!("warning: {text}"));
}

/// The name of the hub's account in the member, or why it has none.
async fn account(hub: &Client, written: &Cluster, timeout: Duration) -> anyhow::Result<Result<String, String>> {
    let deadline = hub.env().clock.now() + timeout;
    while hub.env().clock.now() < deadline {
        let object = hub.get(&CLUSTERS.path("", written.name())).await?.context("the Cluster was deleted meanwhile")?;
        let cluster: Cluster = serde_json::from_value(object.clone())?;
        match cluster.condition(credentials::CONDITION) {
            Some(condition) if condition.reason == "Renewed" => {
                return Ok(Ok(text(&object, "/status/credential/serviceAccount").to_owned()));
            }
            Some(condition) if condition.reason != "Exchanging" => return Ok(Err(condition.message.clone())),
            _ => hub.env().clock.sleep(POLL).await,
        }
    }
    Ok(Err(format!("it has yet to create its own account; see `kubectl describe cluster {}`", written.name())))
}

/// Why the hub does not accept this generation of the Cluster, or `None` if it does.
async fn verdict(hub: &Client, written: &Cluster, timeout: Duration) -> anyhow::Result<Option<String>> {
    if timeout.is_zero() {
        return Ok(None);
    }
    let deadline = hub.env().clock.now() + timeout;
    let mut problem = "the hub gave no verdict; try a longer --timeout".to_owned();
    while hub.env().clock.now() < deadline {
        let cluster =
            hub.get(&CLUSTERS.path("", written.name())).await?.context("the Cluster was deleted meanwhile")?;
        let cluster: Cluster = serde_json::from_value(cluster)?;
        match cluster.condition("Ready").filter(|ready| ready.observed_generation >= written.metadata.generation) {
            // A busy member stays Ready, but has not accepted the new credential.
            Some(ready) if matches!(&*ready.reason, "Unreachable" | "Busy") => problem.clone_from(&ready.message),
            Some(ready) if ready.status == "True" => return Ok(None),
            Some(ready) => return Ok(Some(ready.message.clone())),
            None => {}
        }
        hub.env().clock.sleep(POLL).await;
    }
    Ok(Some(problem))
}

async fn undo(hub: &Client, written: &Cluster, previous: Option<&Value>) -> anyhow::Result<()> {
    let path = CLUSTERS.path("", written.name());
    let Some(previous) = previous else { return Ok(hub.delete(&path, Some(&written.metadata.uid)).await?) };
    let patch = json!([
        {"op": "add", "path": "/spec", "value": previous["spec"]},
        {"op": "add", "path": "/metadata/labels", "value": previous["metadata"].get("labels").unwrap_or(&json!({}))},
        {"op": "add", "path": "/metadata/annotations", "value": previous["metadata"].get("annotations").unwrap_or(&json!({}))},
    ]);
    hub.request(&Request::json_patch(&path, &patch)).await?;
    Ok(())
}
