//! `quorate federation export`: writes or deletes a ServiceExport.

use anyhow::{Context, bail, ensure};
use clap::Args;
use quorate_api::validate::dns1123_label;
use quorate_env::Env;
use quorate_federation::client::{Client, api_client, text};
use quorate_federation::services::{
    BACKENDS_ANNOTATION, EXPORTS, HOST_ANNOTATION, PRESERVE_SOURCE_ANNOTATION, PROBE_ANNOTATION, ROUTING_ANNOTATION,
    SERVICES, SPILL_OVER_ANNOTATION, WEIGHTS_ANNOTATION, backend_name, validate_annotation,
};
use serde_json::{Map, Value, json};

use crate::command;
use crate::flags::commands::{self, Output};

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The Service, which becomes NAME.NAMESPACE.svc.clusterset.local in every cluster that has the namespace.
    #[arg(value_name = "NAMESPACE/NAME", value_parser = service)]
    service: (String, String),
    /// Also use the next tier of clusters when fewer endpoints are ready: a share or a number. Kept until
    /// `--spill-over-below=` [default: 70%].
    #[arg(long, value_name = "PERCENT%|COUNT", value_parser = |text: &str| setting(SPILL_OVER_ANNOTATION, text))]
    spill_over_below: Option<String>,
    /// Keep other clusters from connecting to the endpoints to check them. A cluster that dies then stays in rotation.
    /// Kept until `=false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    no_probes: Option<bool>,
    /// Divide connections among clusters however far they are, such as eu=90,us=10; 0 drains. Kept until `--weights=`.
    #[arg(long, value_name = "CLUSTER=WEIGHT,...", value_parser = |text: &str| setting(WEIGHTS_ANNOTATION, text))]
    weights: Option<String>,
    /// Give each of these clusters a Service of its own in every importer, for an HTTPRoute to weigh. Kept until `--backends=`.
    #[arg(long, value_name = "CLUSTER,...", value_parser = |text: &str| setting(BACKENDS_ANNOTATION, text))]
    backends: Option<String>,
    /// Let pods see the calling cluster's addresses, so that a NetworkPolicy can name that cluster. Kept until `=false`.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    preserve_source: Option<bool>,
    /// A name in a GlobalZone that resolves to the Service's load balancers. Kept until `--host=`.
    #[arg(long, value_name = "NAME", value_parser = |text: &str| setting(HOST_ANNOTATION, text))]
    host: Option<String>,
    /// Which clusters the host resolves to: weighted (at first), region, or failover=CLUSTER,CLUSTER. Kept with the host.
    #[arg(long, value_name = "POLICY", value_parser = |text: &str| setting(ROUTING_ANNOTATION, text))]
    routing: Option<String>,
    /// Stop exporting the Service.
    #[arg(long, conflicts_with_all = ["spill_over_below", "no_probes", "weights", "backends", "preserve_source", "host", "routing"])]
    undo: bool,
    #[command(flatten)]
    client: commands::Client,
}

fn service(text: &str) -> Result<(String, String), String> {
    let parts = text
        .split_once('/')
        .filter(|(namespace, name)| dns1123_label(namespace).is_empty() && dns1123_label(name).is_empty());
    let (namespace, name) = parts.ok_or("expected the namespace and the name of a Service, such as shop/web")?;
    Ok((namespace.to_owned(), name.to_owned()))
}

/// An empty value removes the setting.
fn setting(annotation: &str, text: &str) -> Result<String, String> {
    if !text.is_empty() {
        validate_annotation(annotation, text)?;
    }
    Ok(text.to_owned())
}

/// Each annotation outlasts a call without its flag: shifting weights must not take a host off the internet.
/// Returns a merge patch of those that the flags remove.
fn keep_or_set(flags: &Export, existing: &Value, annotations: &mut Value) -> Map<String, Value> {
    let mut removed = Map::new();
    let preserve_source = flags.preserve_source.map(|is_set| if is_set { "true" } else { "" });
    let probe = flags.no_probes.map(|is_set| if is_set { "false" } else { "" });
    let routing = flags.routing.as_deref().or(flags.host.as_deref().filter(|host| host.is_empty()));
    for (key, given) in [
        (SPILL_OVER_ANNOTATION, flags.spill_over_below.as_deref()),
        (PROBE_ANNOTATION, probe),
        (WEIGHTS_ANNOTATION, flags.weights.as_deref()),
        (BACKENDS_ANNOTATION, flags.backends.as_deref()),
        (PRESERVE_SOURCE_ANNOTATION, preserve_source),
        (HOST_ANNOTATION, flags.host.as_deref()),
        (ROUTING_ANNOTATION, routing),
    ] {
        if let Some(value) = given.or(existing[key].as_str()).filter(|value| !value.is_empty()) {
            annotations[key] = json!(value);
        } else if existing[key].is_string() {
            removed.insert(key.to_owned(), Value::Null);
        }
    }
    removed
}

pub(crate) fn run(flags: &Export) -> anyhow::Result<()> {
    command::block_on(async {
        let rest = api_client(command::token::connect(&flags.client).await?, Env::real());
        let (namespace, name) = &flags.service;
        let (object, outcome) = if flags.undo {
            let path = EXPORTS.path(namespace, name);
            let object = rest.get(&path).await?.with_context(|| format!("{namespace}/{name} is not exported here"))?;
            rest.delete(&path, Some(text(&object, "/metadata/uid"))).await?;
            (object, "is no longer exported".to_owned())
        } else {
            (export(&rest, flags).await?, format!("exported as {name}.{namespace}.svc.clusterset.local"))
        };
        command::print(&match flags.client.output {
            Output::Text => format!("service {namespace}/{name} {outcome}\n{}", backend_lines(flags)),
            Output::Json => format!("{}\n", serde_json::to_string_pretty(&object)?),
        })?;
        Ok(())
    })
}

fn backend_lines(flags: &Export) -> String {
    let clusters = flags.backends.iter().flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty());
    let line = |cluster| format!("the backend for {cluster} is Service {}\n", backend_name(&flags.service.1, cluster));
    clusters.map(line).collect()
}

async fn export(rest: &Client, flags: &Export) -> anyhow::Result<Value> {
    let (namespace, name) = &flags.service;
    let Some(service) = rest.get(&SERVICES.path(namespace, name)).await? else {
        bail!("there is no Service {namespace}/{name}; create it first, for example with `kubectl expose`");
    };
    ensure!(
        service["spec"]["type"] != "ExternalName",
        "{namespace}/{name} is an ExternalName Service, which cannot be exported; create it in each cluster instead"
    );
    let mut export = json!({
        "apiVersion": EXPORTS.api_version, "kind": EXPORTS.kind,
        "metadata": { "namespace": namespace, "name": name, "annotations": {} },
    });
    let existing = rest.get(&EXPORTS.path(namespace, name)).await?.unwrap_or_default();
    let removed = keep_or_set(flags, &existing["metadata"]["annotations"], &mut export["metadata"]["annotations"]);
    let has = |key: &str| export["metadata"]["annotations"][key].is_string();
    ensure!(has(HOST_ANNOTATION) || !has(ROUTING_ANNOTATION), "--routing chooses the addresses of a host; add --host");
    ensure!(
        !has(WEIGHTS_ANNOTATION) || service["spec"]["clusterIP"] != "None",
        "{namespace}/{name} is headless, so its clients choose their pod; export it with `--weights=`, or give it a cluster IP"
    );
    ensure!(
        !has(BACKENDS_ANNOTATION) || service["spec"]["clusterIP"] != "None",
        "{namespace}/{name} is headless, so its clients choose their pod; export it with `--backends=`, or give it a cluster IP"
    );
    ensure!(
        flags.host.as_deref().is_none_or(str::is_empty) || service["spec"]["type"] == "LoadBalancer",
        "a host resolves to load balancer addresses; give Service {namespace}/{name} the type LoadBalancer"
    );
    // An apply leaves an annotation that `kubectl annotate` has set.
    if !removed.is_empty() {
        rest.patch(&EXPORTS.path(namespace, name), &json!({ "metadata": { "annotations": removed } })).await?;
    }
    match rest.apply(&EXPORTS.path(namespace, name), "quorate-federation-export", &export).await {
        Err(error) if error.is_not_found() => {
            bail!(
                "this cluster serves no ServiceExports; use the kubeconfig of a hub, or of a cluster that has joined one"
            )
        }
        result => Ok(result?),
    }
}
