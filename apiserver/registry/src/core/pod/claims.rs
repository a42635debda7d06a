//! What a pod's status says of devices: the claims made for it, and the health of what it was given.

use std::collections::BTreeSet;

use quorate_api::validate as names;

use super::super::super::rules::{At, Errors};
use super::super::container_status::{LISTS, by_name};
use super::super::pod_spec::object_name;
use super::super::pod_spec::resources::quantity;

const MAX_HEALTH_MESSAGE: usize = 1024;
const NO_CONTAINER: &str = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
const NO_RESOURCE: &str = "must match the extended resource name of an entry in spec.initContainers.resources.requests \
    or spec.containers.resources.requests";
const NO_CLAIM: &str = "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when \
    container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty";

/// The claims made from templates.
pub(super) fn generated(status: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let known = by_name(&spec.field("resourceClaims"));
    let mut taken = BTreeSet::new();
    for claim in status.field("resourceClaimStatuses").items() {
        let name = claim.field("name");
        if !known.contains_key(name.text()) {
            errors.invalid(&name, "must match the name of an entry in `spec.resourceClaims`");
        }
        if !taken.insert(name.text()) {
            errors.duplicate(&name);
        }
        object_name(&claim.field("resourceClaimName"), errors);
    }
}

/// The one claim that stands for the containers' extended resources.
pub(super) fn extended(status: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let at = status.field("extendedResourceClaimStatus");
    if !at.is_set() {
        return;
    }
    let mappings = at.field("requestMappings");
    if mappings.is_empty() {
        errors.required(&mappings, "at least one request mapping is required");
    }
    let mut containers = by_name(&spec.field("initContainers"));
    containers.extend(by_name(&spec.field("containers")));
    let mut taken = BTreeSet::new();
    for mapping in mappings.items() {
        let parts = ["containerName", "resourceName", "requestName"].map(|part| mapping.field(part));
        let [container, resource, request] = &parts;
        match containers.get(container.text()) {
            None => errors.invalid(container, NO_CONTAINER),
            Some(container) if !requested(container, resource.text()).is_set() => errors.invalid(resource, NO_RESOURCE),
            Some(_) => {}
        }
        errors.invalid_each(&request.filed_under(&at.field("requestName")), names::dns1123_label(request.text()));
        if !taken.insert(parts.each_ref().map(At::text)) {
            for part in &parts {
                errors.duplicate(part);
            }
        }
    }
    if errors.need(&at.field("resourceClaimName")) {
        object_name(&at.field("resourceClaimName"), errors);
    }
}

fn requested<'a>(container: &At<'a>, resource: &str) -> At<'a> {
    container.field("resources").field("requests").key(resource)
}

pub(super) fn health(status: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    for (list, of) in LISTS {
        let containers = by_name(&spec.field(of));
        for reported in status.field(list).items() {
            let all = reported.field("allocatedResourcesStatus");
            if of == "ephemeralContainers" && !all.is_empty() {
                errors.forbidden(&all, "must not be specified in container status");
                continue;
            }
            for resource in all.items() {
                if let Some(container) = containers.get(reported.field("name").text()) {
                    asked_for(&resource.field("name"), container, status, errors);
                }
                devices(&resource.field("resources"), errors);
            }
        }
    }
}

fn asked_for(name: &At<'_>, container: &At<'_>, status: &At<'_>, errors: &mut Errors) {
    let Some(reference) = name.text().strip_prefix("claim:") else {
        if !requested(container, name.text()).is_set() {
            errors.invalid(name, "must match one of the container's resource requests");
        }
        return;
    };
    let wanted = reference.split_once('/').filter(|(_, request)| !request.is_empty()).unwrap_or((reference, ""));
    let own = container
        .field("resources")
        .field("claims")
        .items()
        .any(|claim| (claim.field("name").text(), claim.field("request").text()) == wanted);
    let extended = status.field("extendedResourceClaimStatus");
    let mapped = extended.field("requestMappings").items().any(|mapping| {
        (extended.field("resourceClaimName").text(), mapping.field("requestName").text()) == wanted
            && mapping.field("containerName").text() == container.field("name").text()
            && quantity(&requested(container, mapping.field("resourceName").text()))
                .is_some_and(|count| !count.is_zero())
    });
    if !own && !mapped {
        errors.invalid(name, NO_CLAIM);
    }
}

fn devices(all: &At<'_>, errors: &mut Errors) {
    let mut taken = BTreeSet::new();
    for device in all.items() {
        errors.one_of(&device.field("health"), &["Healthy", "Unhealthy", "Unknown"]);
        let (message, id) = (device.field("message"), device.field("resourceID"));
        if message.is_set() && message.is_empty() {
            errors.required(&message, "must be non-empty if specified");
        } else if message.text().len() > MAX_HEALTH_MESSAGE {
            errors.too_long(&message, MAX_HEALTH_MESSAGE);
        }
        if !taken.insert(id.text()) {
            errors.duplicate(&id);
        }
    }
}
