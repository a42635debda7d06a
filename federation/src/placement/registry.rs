//! `spec.imageRegistries`: replaces the registry of images, and keeps their repository, tag and digest.

use serde::Deserialize;
use serde_json::Value;

use super::policy::Selection;

const DOCKER_HUB: &str = "docker.io";
/// The lists of a pod spec that name images, each with the image's place in an item.
const IMAGES: [(&str, &str); 3] =
    [("containers", "/image"), ("initContainers", "/image"), ("volumes", "/image/reference")];

#[derive(Debug, Deserialize)]
pub(crate) struct Rule {
    #[serde(default)]
    pub clusters: Selection,
    #[serde(flatten)]
    pub mirror: Mirror,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Mirror {
    /// `None` stands for every registry.
    from: Option<String>,
    to: String,
}

/// Gives each image of a pod spec the first mirror of its registry.
pub(crate) fn apply(mirrors: &[Mirror], spec: &mut Value) {
    for (list, pointer) in IMAGES {
        for item in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(Value::String(image)) = item.pointer_mut(pointer)
                && let Some(mirrored) = mirrored(mirrors, image)
            {
                *image = mirrored;
            }
        }
    }
}

fn canonical(registry: &str) -> &str {
    if registry == "index.docker.io" { DOCKER_HUB } else { registry }
}

fn mirrored(mirrors: &[Mirror], image: &str) -> Option<String> {
    let is_host =
        |first: &str| first == "localhost" || first.contains(['.', ':']) || first.contains(char::is_uppercase);
    let (registry, path) = image.split_once('/').filter(|(first, _)| is_host(first)).unwrap_or((DOCKER_HUB, image));
    let registry = canonical(registry);

    let mirror = mirrors.iter().find(|it| it.from.as_deref().is_none_or(|from| canonical(from) == registry))?;
    let is_mirrored = mirrors.iter().any(|it| image.strip_prefix(&it.to).is_some_and(|rest| rest.starts_with('/')));
    let library = if registry == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };

    (!is_mirrored && !image.is_empty()).then(|| format!("{}/{library}{path}", mirror.to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_registry_changes() {
        let mirrors = [
            Mirror { from: Some(DOCKER_HUB.to_owned()), to: "near.example/hub".to_owned() },
            Mirror { from: None, to: "near.example:5000".to_owned() },
        ];
        let cases = [
            ("nginx:1.9", Some("near.example/hub/library/nginx:1.9")),
            ("ubuntu/nginx", Some("near.example/hub/ubuntu/nginx")),
            ("index.docker.io/nginx", Some("near.example/hub/library/nginx")),
            ("far.example:443/a/b:1@sha256:00", Some("near.example:5000/a/b:1@sha256:00")),
            ("localhost/web", Some("near.example:5000/web")),
            ("near.example/hub/library/nginx", None),
            ("", None),
        ];

        for (image, expected) in cases {
            assert_eq!(mirrored(&mirrors, image).as_deref(), expected, "{image}");
        }
        assert_eq!(mirrored(&mirrors[..1], "far.example/web"), None);
    }
}
