//! The rules of a definition as a whole: group, names, conversion, stored versions.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::url::Url;
use quorate_api::validate as names;
use quorate_apiserver_pki::x509;

use super::versions::Versions;
use super::{is_established, schema};
use crate::display::text_at;
use crate::lists::{name_of, texts};
use crate::naming::{in_one, kind_name, own_name};
use crate::rules::{At, Errors};
use crate::webhook_client;

const APPROVAL: &str = "api-approved.kubernetes.io";

pub(super) fn validate(new: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (spec, status) = (At::top(new, "spec"), At::top(new, "status"));
    if let Some(why) = new.get("/spec/versions").and_then(quorate_validation::definition::excess) {
        return vec![FieldError::forbidden(spec.field("versions").path(), why)];
    }
    if old.is_none() {
        let expected = format!("{}.{}", text_at(new, "/spec/names/plural"), text_at(new, "/spec/group"));
        let check = |name: &str, prefix| {
            let mut messages = names::name_is_dns_subdomain(name, prefix);
            messages.extend((name != expected).then(|| "must be spec.names.plural+\".\"+spec.group".to_owned()));
            messages
        };
        own_name(new, check, &mut errors);
    }
    if old.is_none_or(|old| old.get("/spec") != spec.value()) {
        validate_spec(new, &mut errors);
    }
    conversion(&spec, old, &mut errors);
    if let Some(old) = old {
        let before = At::top(old, "spec");
        if is_established(old) {
            errors.immutable(&spec.field("scope"), &before.field("scope"));
            errors.immutable(&spec.field("names").field("kind"), &before.field("names").field("kind"));
        }
        errors.immutable(&spec.field("group"), &before.field("group"));
        errors.immutable(&spec.field("names").field("plural"), &before.field("names").field("plural"));
    }
    stored_versions(&status.field("storedVersions"), &spec.field("versions"), &mut errors);
    let kind_of_fault = |definition| approval(new, definition).map(|error| error.kind);
    if old.is_none_or(|old| kind_of_fault(old) != kind_of_fault(new)) {
        errors.extend(approval(new, new));
    }
    let preserve = spec.field("preserveUnknownFields");
    if preserve.truth() && old.is_none_or(|old| old.get("/spec/preserveUnknownFields").is_none()) {
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.invalid(&preserve, detail);
    }
    errors.into_vec()
}

fn validate_spec(definition: &Object, errors: &mut Errors) {
    let spec = At::top(definition, "spec");
    let [group, own, preserve] = ["group", "names", "preserveUnknownFields"].map(|name| spec.field(name));
    if errors.need(&group)
        && in_one(&group, group.text(), names::dns1123_subdomain, errors)
        && !group.text().contains('.')
    {
        errors.invalid(&group, "should be a domain with at least one dot");
    }
    errors.need_one_of(&spec.field("scope"), &["Cluster", "Namespaced"]);
    schema::roots(definition).filter(|root| !root.is_set()).for_each(|root| errors.required(&root, ""));
    if preserve.truth() && schema::roots(definition).flat_map(schema::nodes).any(|node| node.field("default").is_set())
    {
        errors.invalid(&preserve, "must be false in order to use defaults in the schema");
    }
    let versions = Versions::of(&spec);
    versions.validate_each(errors);
    for name in ["plural", "singular", "kind", "listKind"] {
        errors.need(&own.field(name));
    }
    resource_names(&own, errors);
    versions.validate_shared(errors);
}

pub(super) fn resource_names(all: &At<'_>, errors: &mut Errors) {
    let label = |at: At<'_>, errors: &mut Errors| {
        in_one(&at, at.text(), names::dns1035_label, errors);
    };
    let given = |fields: [&str; 2]| fields.map(|name| all.field(name)).into_iter().filter(|at| !at.is_empty());
    given(["plural", "singular"]).for_each(|name| label(name, errors));
    given(["kind", "listKind"]).for_each(|kind| kind_name(&kind, errors));
    all.field("shortNames").items().for_each(|name| label(name, errors));
    let list = all.field("listKind");
    if !list.is_empty() && list.text() == all.field("kind").text() {
        errors.invalid(&list, "kind and listKind may not be the same");
    }
    all.field("categories").items().for_each(|name| label(name, errors));
}

/// Errors name the fields as an older version of the API had them.
fn conversion(spec: &At<'_>, old: Option<&Object>, errors: &mut Errors) {
    let conversion = spec.field("conversion");
    let (strategy, webhook) = (conversion.field("strategy"), conversion.field("webhook"));
    let client = webhook.field("clientConfig").filed_under(&conversion.field("webhookClientConfig"));
    let reviews = webhook.filed_under(&conversion).field("conversionReviewVersions");
    if strategy.text() != "None" && spec.field("preserveUnknownFields").truth() {
        errors.invalid(&strategy, "must be None if spec.preserveUnknownFields is true");
    }
    errors.need_one_of(&strategy, &["None", "Webhook"]);
    if strategy.text() != "Webhook" {
        for needless in [client, reviews].iter().filter(|at| at.is_set()) {
            errors.forbidden(needless, "should not be set when strategy is not set to Webhook");
        }
        return;
    }
    if client.is_set() {
        webhook_client::validate(&client, errors);
    } else {
        errors.required(&client, "required when strategy is set to Webhook");
    }
    // Installers begin with a placeholder; only a definition that works is kept from breaking.
    let works =
        |old: &Object| is_established(old) && has_roots(text_at(old, "/spec/conversion/webhook/clientConfig/caBundle"));
    let roots = client.field("caBundle");
    if old.is_some_and(works) && !has_roots(roots.text()) {
        errors.invalid(&roots, "unable to load root certificates: unable to parse bytes as PEM block");
    }
    webhook_client::review_versions(&reviews, "", errors);
}

/// No bundle stands for the system's roots.
pub(crate) fn has_roots(bundle: &str) -> bool {
    bundle.is_empty() || x509::blocks(&x509::bytes(bundle)).iter().any(|block| x509::certificate(block).is_some())
}

fn stored_versions(stored: &At<'_>, versions: &At<'_>, errors: &mut Errors) {
    if stored.is_empty() {
        return errors.invalid(stored, "must have at least one stored version");
    }
    let mut unmatched: BTreeSet<&str> = texts(stored).collect();
    for version in versions.items() {
        if !unmatched.remove(name_of(&version)) && version.field("storage").truth() {
            errors.invalid(stored, format!("must have the storage version {}", name_of(&version)));
        }
    }
    for lost in stored.items().filter(|version| unmatched.contains(version.text())) {
        let name = lost.text();
        let detail = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions \
             until a storage migration ensures no data remains persisted in {name} and removes {name} from \
             status.storedVersions"
        );
        errors.invalid(&lost, detail);
    }
}

/// Groups under the project's own domains need its approval: what `annotated` lacks for the group of `definition`.
fn approval(definition: &Object, annotated: &Object) -> Option<FieldError> {
    const SEE: &str = "see https://github.com/kubernetes/enhancements/pull/1111";
    let group = format!(".{}", text_at(definition, "/spec/group"));
    let note = At::top(annotated, "metadata").field("annotations").key(APPROVAL);
    let is_url = Url::parse(note.text()).is_ok_and(|url| !url.scheme.is_empty() && !url.host.is_empty());
    let protected = group.ends_with(".k8s.io") || group.ends_with(".kubernetes.io");
    if !protected || is_url || note.text().starts_with("unapproved") {
        return None;
    }
    let rule = format!("protected groups must have approval annotation \"{APPROVAL}\"");
    Some(match note.text() {
        "" => FieldError::required(note.path(), format!("{rule}, {SEE}")),
        text => FieldError::invalid(
            note.path(),
            text,
            format!("{rule} with either a URL or a reason starting with \"unapproved\", {SEE}"),
        ),
    })
}
