//! Lets `quorate balancer` follow the members, and remember them until its next start.

use std::path::{Path, PathBuf};

use quorate_apiserver_pki::{digest, write_private};
use quorate_env::{Env, Scope, blocking};
use quorate_node::connection::balancer::{Handle, refresh};
use tokio::sync::watch;
use tower::BoxError;

/// Every member's certificate has this name, by whatever address the member is known here.
const SERVER_NAME: &str = "kubernetes";

/// `config` has the cluster's CA and a user who may list the members.
pub(crate) fn follow(handle: &Handle, configured: &[String], config: kube::Config, env: &Env, scope: &Scope) {
    let cache = cache_file(configured, &config);
    let remembered = cache.as_ref().and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    let remembered: Vec<String> = remembered.lines().map(str::to_owned).collect();
    handle.learn(&[configured, remembered.as_slice()].concat());
    let (learned, mut changes) = watch::channel(remembered);
    refresh::start(handle.clone(), direct_client(handle.clone(), config, env), learned, env.clone(), scope);
    let (Some(path), env) = (cache, env.clone()) else { return };
    scope.spawn_until_cancelled("remember-members", async move {
        while changes.changed().await.is_ok() {
            let (text, path, env) = (changes.borrow_and_update().join("\n"), path.clone(), env.clone());
            if let Err(error) = blocking(move || save(&path, &text, &env)).await {
                tracing::warn!("the members are not remembered: {error:#}");
            }
        }
    });
}

fn save(path: &Path, text: &str, env: &Env) -> anyhow::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    Ok(write_private(path, text.as_bytes(), env)?)
}

/// One for each cluster and list of members.
fn cache_file(configured: &[String], config: &kube::Config) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    let mut key = config.root_cert.clone().unwrap_or_default().concat();
    key.extend(configured.join(",").bytes());
    Some(directory.join("quorate/members").join(digest(&key)))
}

/// Asks any live member. Through the balancer the requests would keep it from ever being idle.
fn direct_client(handle: Handle, config: kube::Config, env: &Env) -> kube::Client {
    let random = env.random.clone();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let mut alive = handle.members();
        alive.retain(|member| member.alive);
        let chosen = usize::try_from(random.below(alive.len().max(1) as u64)).unwrap_or(0);
        let (member, mut config) = (alive.into_iter().nth(chosen), config.clone());
        async move {
            config.cluster_url = format!("https://{}", member.ok_or("no member is alive")?.member).parse()?;
            (config.tls_server_name, config.proxy_url) = (Some(SERVER_NAME.to_owned()), None);
            let client = kube::Client::try_from(config)?;
            Ok::<_, BoxError>(client.send(request).await?)
        }
    });
    kube::Client::new(service, "default")
}
