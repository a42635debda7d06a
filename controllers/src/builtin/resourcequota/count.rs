//! Lists what a namespace's quotas name, page by page, and adds it up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::ListParams;
use kube::core::{ListMeta, Request};
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::quota::{Amounts, Devices, Measure, Metered, Scope, claiming_pod};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_reflector::client::typed;
use serde::Deserialize;

use super::backlog::Kinds;
use super::plan::Tally;
use crate::control_loop::PassError;
use crate::discovery::{Found, discover};
use crate::kind::{Kind, ResourceType};

const PAGE: u32 = 250;
/// For so long one reading of the kinds serves all namespaces.
const KINDS_LAST: Duration = Duration::from_secs(5);
const DEVICES: &str = "/apis/resource.k8s.io/v1";

type Visit<'a> = &'a mut (dyn FnMut(Object) + Send);

#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<Object>>,
}

/// Pods and ResourceClaims both draw on such a limit.
fn is_extended(name: &str) -> bool {
    name.starts_with("requests.") && name.contains('/')
}

pub(super) struct Counter {
    client: kube::Client,
    clock: Clock,
    kinds: tokio::sync::Mutex<Option<(Instant, Arc<[Found]>)>>,
}

impl Counter {
    pub(super) fn new(client: kube::Client, clock: Clock) -> Self {
        Self { client, clock, kinds: tokio::sync::Mutex::default() }
    }

    pub(super) async fn quotas(&self, namespace: &str) -> Result<Vec<Object>, PassError> {
        let mut quotas = Vec::new();
        self.list(Kind::ResourceQuota.resource().path(Some(namespace)), true, &mut |quota| quotas.push(quota)).await?;
        Ok(quotas)
    }

    /// Also returns which kinds the quotas are about. What a kind draws on stays uncounted if it is not among the `changed`,
    /// or cannot be listed.
    pub(super) async fn count(
        &self,
        namespace: &str,
        quotas: Vec<Object>,
        changed: &Kinds,
        now: Timestamp,
    ) -> Result<(Vec<Tally>, BTreeSet<ResourceType>), PassError> {
        let terms: Vec<_> =
            quotas.iter().map(|own| (Amounts::read(own.get("/spec/hard")), Scope::all_of(own))).collect();
        let names: BTreeSet<&str> = terms.iter().flat_map(|(hard, _)| hard.names()).collect();
        let names_extended = names.iter().any(|name| is_extended(name));
        let devices = if names_extended { self.devices(namespace).await? } else { Devices::default() };
        let mut sums = vec![Amounts::default(); quotas.len()];
        let (mut kinds, mut zeros, mut unknown) = (BTreeSet::new(), Amounts::default(), Vec::new());
        let mut unchanged = Vec::new();
        for Found { resource, .. } in &*self.kinds().await? {
            let Some(metered) = Metered::of(&resource.group, &resource.plural) else { continue };
            let drawn: Vec<&str> = names.iter().copied().filter(|name| metered.draws_on(name, &devices)).collect();
            if drawn.is_empty() {
                continue;
            }
            kinds.insert(resource.clone());
            for name in &drawn {
                zeros.set(*name, Quantity::zero());
            }
            if !changed.has(resource) && !drawn.iter().any(|name| is_extended(name)) {
                unchanged.extend(drawn);
                continue;
            }
            let mut add = |object: Object| {
                let usage = metered.usage(&object, &devices, now).only(|name| drawn.contains(&name));
                for (sum, (_, scopes)) in sums.iter_mut().zip(&terms) {
                    if scopes.iter().all(|scope| scope.holds(metered.measure, &object)) {
                        sum.add(&usage);
                    }
                }
            };
            let whole = metered.measure != Measure::Nothing;
            if let Err(error) = self.list(resource.path(Some(namespace)), whole, &mut add).await {
                tracing::warn!(%error, namespace, kind = %resource.kind, "cannot be counted for quotas");
                unknown.extend(drawn);
            }
        }
        let tallies = quotas.into_iter().zip(sums).zip(&terms).map(|((quota, mut sum), (hard, _))| {
            sum.add(&zeros);
            let known = sum.named_in(hard).only(|name| !unknown.contains(&name));
            let has_gaps = hard.names().ne(known.names());
            Tally { quota, counted: known.only(|name| !unchanged.contains(&name)), has_gaps }
        });
        Ok((tallies.collect(), kinds))
    }

    /// Whether ResourceClaims draw on one of these, as pods do: a DeviceClass stands for that extended resource.
    pub(super) async fn is_shared_with_claims(&self, amounts: &Amounts) -> Result<bool, PassError> {
        let extended: Vec<&str> = amounts.names().filter(|name| is_extended(name)).collect();
        let claims = Metered::of("resource.k8s.io", "resourceclaims").filter(|_| !extended.is_empty());
        let Some(claims) = claims else { return Ok(false) };

        let classes = self.device_classes().await?;
        Ok(extended.iter().any(|name| claims.draws_on(name, &classes)))
    }

    async fn device_classes(&self) -> Result<Devices, PassError> {
        let mut devices = Devices::default();
        self.list(format!("{DEVICES}/deviceclasses"), true, &mut |class| devices.note_class(&class)).await?;
        Ok(devices)
    }

    async fn kinds(&self) -> Result<Arc<[Found]>, PassError> {
        let mut kept = self.kinds.lock().await;
        if let Some((until, kinds)) = &*kept
            && *until > self.clock.now()
        {
            return Ok(Arc::clone(kinds));
        }
        let mut kinds = discover(&self.client).await?;
        kinds.retain(|kind| kind.resource.namespaced && kind.listable && kind.watchable && kind.deletable);
        Ok(Arc::clone(&kept.insert((self.clock.now() + KINDS_LAST, kinds.into())).1))
    }

    async fn devices(&self, namespace: &str) -> Result<Devices, PassError> {
        let mut devices = self.device_classes().await?;
        let mut claims = Vec::new();
        let mut of_pods = |claim: Object| claims.extend(claiming_pod(&claim).map(|_| claim));
        self.list(format!("{DEVICES}/namespaces/{namespace}/resourceclaims"), false, &mut of_pods).await?;
        if !claims.is_empty() {
            self.list(Kind::Pod.resource().path(Some(namespace)), true, &mut |pod| devices.note_pod(&pod, &claims))
                .await?;
        }
        Ok(devices)
    }

    /// The newest state; of objects that are not wanted `whole`, the metadata.
    async fn list(&self, path: String, whole: bool, visit: Visit<'_>) -> Result<(), PassError> {
        let (collection, mut params) = (Request::new(path), ListParams::default().limit(PAGE));
        loop {
            let request = if whole { collection.list(&params) } else { collection.list_metadata(&params) };
            let page: Page = typed::request(&self.client, request.map_err(kube::Error::BuildRequest)?).await?;
            page.items.into_iter().flatten().for_each(&mut *visit);
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(());
            }
        }
    }
}
