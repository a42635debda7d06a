//! A scenario's nodes reach no registry, so every image of the manifests must be in an archive.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use quorate_env::home::{self, Home};
use quorate_lab::process::run;
use quorate_lab::programs::cache_dir;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use crate::manifests::Manifest;

/// The image of the ready scenarios, which `images/build` makes.
const EXAMPLE_IMAGE: &str = "docker.io/quorate/probe:1";

/// The names in an OCI archive, or in one of `docker save`.
pub(crate) fn names_in(archive: &Path) -> Result<BTreeSet<String>> {
    ensure!(archive.is_file(), "there is no file {}; create it with `docker save -o FILE IMAGE`", archive.display());
    let extract = |member: &str| -> Option<Value> {
        let mut tar = Command::new("tar");
        tar.args(["--force-local", "--occurrence", "-xOf"]).arg(archive).arg(member);
        serde_json::from_str(&run(tar).ok()?).ok()
    };
    let [index, manifest] = ["index.json", "manifest.json"]
        .map(|name| extract(name).or_else(|| extract(&format!("./{name}"))).unwrap_or_default());
    let annotated =
        items(&index, "/manifests").iter().map(|entry| text(entry, "/annotations/io.containerd.image.name"));
    let tagged = items(&manifest, "").iter().flat_map(|entry| items(entry, "/RepoTags")).filter_map(Value::as_str);
    let names: BTreeSet<String> = annotated.chain(tagged).filter(|name| !name.is_empty()).map(normalize).collect();
    ensure!(
        !names.is_empty(),
        "{} holds no named image; create it with `docker save -o FILE IMAGE`",
        archive.display()
    );
    Ok(names)
}

/// Fails for an image that is not `available`. Returns the archive of the examples' image if that is needed, too.
pub(crate) fn check(manifests: &[Manifest], available: &BTreeSet<String>) -> Result<Option<PathBuf>> {
    let mut example = None;
    for manifest in manifests {
        for container in containers(&manifest.object) {
            let image = text(container, "/image");
            let (name, place) = (normalize(image), manifest.place(image));
            example = find(image, available).with_context(|| place.clone())?.or(example);
            let policy = text(container, "/imagePullPolicy");
            if policy == "Always" || policy.is_empty() && name.ends_with(":latest") {
                bail!(
                    "{place}: image {image} would be pulled, and the nodes reach no registry; set `imagePullPolicy: IfNotPresent`"
                );
            }
        }
    }
    Ok(example)
}

/// As [`check`], for one image.
pub(crate) fn find(image: &str, available: &BTreeSet<String>) -> Result<Option<PathBuf>> {
    match normalize(image) {
        name if available.contains(&name) => Ok(None),
        name if name == EXAMPLE_IMAGE => {
            example_archive().map(Some).with_context(|| format!("image {image} is missing"))
        }
        _ => bail!(
            "image {image} is in no archive, and the nodes reach no registry; \
             run `docker save -o FILE {image}` and list FILE under `images`"
        ),
    }
}

/// The package's copy, else the one built in a clone.
fn example_archive() -> Result<PathBuf> {
    let program = std::env::current_exe()?;
    let packaged = program.ancestors().nth(2).map(|prefix| prefix.join("share/quorate/images/probe.tar"));
    if let Some(archive) = packaged.filter(|archive| archive.is_file()) {
        return Ok(archive);
    }

    // sudo changes HOME, and the user has built the image without it.
    let own = cache_dir()?.join("images");
    let callers = home::expand(Path::new("~/.cache/quorate/images"), Home::SudoUser).ok();
    let callers = callers.filter(|_| std::env::var_os("SUDO_USER").is_some());

    let found =
        std::iter::once(&own).chain(&callers).map(|folder| folder.join("probe.tar")).find(|file| file.is_file());
    found.with_context(|| format!("run `images/build {}`", callers.unwrap_or(own).display()))
}

/// The containers of every pod template in an object, whatever its kind.
fn containers(value: &Value) -> Vec<&Value> {
    let Some(fields) = value.as_object() else { return items(value, "").iter().flat_map(containers).collect() };
    let found = fields.iter().flat_map(|(key, value)| match key.as_str() {
        "containers" | "initContainers" => items(value, "").iter().filter(|item| item["image"].is_string()).collect(),
        _ => containers(value),
    });
    found.collect()
}

/// With registry and tag, as containerd stores it.
fn normalize(image: &str) -> String {
    let full = match image.split_once('/') {
        None => format!("docker.io/library/{image}"),
        Some(("docker.io", rest)) if !rest.contains('/') => format!("docker.io/library/{rest}"),
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => image.to_owned(),
        Some(_) => format!("docker.io/{image}"),
    };
    if full.rsplit('/').next().is_some_and(|last| last.contains(':')) { full } else { full + ":latest" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_are_completed() {
        for (short, full) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("shop/web:2", "docker.io/shop/web:2"),
            ("localhost:5000/web", "localhost:5000/web:latest"),
        ] {
            assert_eq!(normalize(short), full);
        }
    }

    #[test]
    fn a_missing_image_is_refused_with_its_line() {
        let text = "# first\n---\napiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers:\n  - image: shop/web:2\n";
        let manifests = crate::manifests::parse(Path::new("app.yaml"), text).unwrap();
        let error = check(&manifests, &BTreeSet::new()).unwrap_err();
        let error = format!("{error:#}");
        assert!(error.starts_with("app.yaml:8: image shop/web:2 is in no archive"), "{error}");
        assert_eq!(check(&manifests, &BTreeSet::from([normalize("shop/web:2")])).unwrap(), None);
    }
}
