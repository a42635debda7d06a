//! Pods of a service account that says so may only use the Secrets which the account names: the rest of upstream's `ServiceAccount`.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::Storage;
use quorate_env::Env;
use serde_json::Value;

use super::service_account::account;
use super::{AdmissionRequest, MIRROR_ANNOTATION, Operation};

const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";
/// What strconv's `ParseBool` takes for true.
const TRUE: [&str; 6] = ["1", "t", "T", "true", "TRUE", "True"];
/// Lists of containers, and what upstream calls one of them.
const CONTAINERS: [(&str, &str); 2] = [("initContainers", "init container"), ("containers", "container")];
const EPHEMERAL: [(&str, &str); 1] = [("ephemeralContainers", "ephemeral container")];

pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    object: Option<&Object>,
    storage: &Storage,
    env: &Env,
) -> Result<(), Status> {
    let is_ephemeral = request.subresource == "ephemeralcontainers" && request.row.resource.plural == "pods";
    let is_new = request.operation == Operation::Create && request.is("", "pods");
    let Some(pod) = object.filter(|pod| is_ephemeral || is_new && pod.annotation(MIRROR_ANNOTATION).is_none()) else {
        return Ok(());
    };
    let name = pod.get("/spec/serviceAccountName").and_then(Value::as_str).unwrap_or_default();
    let account = account(request, pod, name, storage, env).await?;
    if !account.annotation(ENFORCE).is_some_and(|value| TRUE.contains(&value)) {
        return Ok(());
    }
    let judged = if is_ephemeral { containers(pod, &account, &EPHEMERAL) } else { whole(pod, &account) };
    judged.map_err(|why| super::forbidden(request, Some(pod), &why))
}

fn list<'a>(of: Option<&'a Value>, field: &str) -> impl Iterator<Item = &'a Value> {
    of.and_then(|of| of.get(field)).and_then(Value::as_array).into_iter().flatten()
}

fn text<'a>(of: &'a Value, pointer: &str) -> Option<&'a str> {
    of.pointer(pointer).and_then(Value::as_str)
}

fn names(account: &Object, field: &str, secret: &str) -> bool {
    account.get(field).and_then(Value::as_array).into_iter().flatten().any(|own| text(own, "/name") == Some(secret))
}

fn whole(pod: &Object, account: &Object) -> Result<(), String> {
    let (spec, owner) = (pod.get("/spec"), account.name());
    for secret in list(spec, "volumes").filter_map(|volume| text(volume, "/secret/secretName")) {
        if !names(account, "/secrets", secret) {
            return Err(format!(
                "volume with secret.secretName=\"{secret}\" is not allowed because service account {owner} does not reference that \
                 secret"
            ));
        }
    }
    containers(pod, account, &CONTAINERS)?;
    for (index, pull) in list(spec, "imagePullSecrets").enumerate() {
        let secret = text(pull, "/name").unwrap_or_default();
        if !names(account, "/imagePullSecrets", secret) {
            return Err(format!(
                "imagePullSecrets[{index}].name=\"{secret}\" is not allowed because service account {owner} does not reference \
                 that imagePullSecret"
            ));
        }
    }
    Ok(())
}

fn containers(pod: &Object, account: &Object, lists: &[(&str, &str)]) -> Result<(), String> {
    let owner = account.name();
    for (field, noun) in lists {
        for container in list(pod.get("/spec"), field) {
            let name = text(container, "/name").unwrap_or_default();
            let variables = list(Some(container), "env").filter_map(|variable| {
                let secret = text(variable, "/valueFrom/secretKeyRef/name")?;
                Some((format!("envVar {}", text(variable, "/name").unwrap_or_default()), secret))
            });
            let all = list(Some(container), "envFrom")
                .filter_map(|source| Some(("envFrom".to_owned(), text(source, "/secretRef/name")?)));
            if let Some((place, secret)) = variables.chain(all).find(|(_, secret)| !names(account, "/secrets", secret))
            {
                return Err(format!(
                    "{noun} {name} with {place} referencing secret.secretName=\"{secret}\" is not allowed because service account \
                     {owner} does not reference that secret"
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_that_the_account_does_not_name_are_refused() {
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "app"},
            "secrets": [{"name": "own"}], "imagePullSecrets": [{"name": "pull"}]});
        let account = Object::from_value(account).unwrap();
        let told = |spec: Value| {
            let pod = Object::from_value(json!({"apiVersion": "v1", "kind": "Pod", "spec": spec})).unwrap();
            whole(&pod, &account).and_then(|()| containers(&pod, &account, &EPHEMERAL)).err().unwrap_or_default()
        };
        let variable =
            |secret: &str| json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": "k"}}}]);
        let because = "is not allowed because service account app does not reference that";
        for (spec, wanted) in [
            (
                json!({"volumes": [{"name": "v", "secret": {"secretName": "own"}}, {"name": "e", "emptyDir": {}}]}),
                String::new(),
            ),
            (
                json!({"volumes": [{"name": "v", "secret": {"secretName": "other"}}]}),
                format!("volume with secret.secretName=\"other\" {because} secret"),
            ),
            (json!({"containers": [{"name": "c", "env": variable("own")}]}), String::new()),
            (
                json!({"containers": [{"name": "c", "env": variable("other")}]}),
                format!("container c with envVar A referencing secret.secretName=\"other\" {because} secret"),
            ),
            (
                json!({"initContainers": [{"name": "c", "envFrom": [{"secretRef": {"name": "other"}}]}]}),
                format!("init container c with envFrom referencing secret.secretName=\"other\" {because} secret"),
            ),
            (
                json!({"ephemeralContainers": [{"name": "c", "env": variable("other")}]}),
                format!("ephemeral container c with envVar A referencing secret.secretName=\"other\" {because} secret"),
            ),
            (json!({"imagePullSecrets": [{"name": "pull"}]}), String::new()),
            (
                json!({"imagePullSecrets": [{"name": "pull"}, {"name": "own"}]}),
                format!("imagePullSecrets[1].name=\"own\" {because} imagePullSecret"),
            ),
        ] {
            assert_eq!(told(spec.clone()), wanted, "{spec}");
        }
    }
}
