//! The administrator's kubeconfig that a member writes at its start, and again before its certificate runs out.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use quorate_apiserver::pki::Pki;
use quorate_apiserver::pki::authority::LEAF_VALIDITY;
use quorate_env::Env;

use crate::command::kubeconfig;

/// The wall clock may be set, so it is looked at this often.
const LOOK_PERIOD: Duration = Duration::from_secs(3600);

/// Writes the file, if one is named, and gives what keeps it valid.
pub(crate) fn write<'a>(
    pki: &'a Pki,
    server: String,
    path: Option<&'a Path>,
    env: &'a Env,
) -> anyhow::Result<impl Future<Output = Infallible> + 'a> {
    let write = move || {
        path.map_or(Ok(()), |path| kubeconfig::write(pki, &server, "--kubeconfig", path, env))?;
        anyhow::Ok(env.clock.wall() + LEAF_VALIDITY * 2 / 3)
    };
    let mut due = write()?;
    Ok(async move {
        loop {
            env.clock.sleep(LOOK_PERIOD).await;
            if due <= env.clock.wall() {
                due = write().inspect_err(|error| tracing::warn!("{error:#}")).unwrap_or(due);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_is_written_again_after_two_thirds_of_a_year() {
        let (env, home) = (Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7), tempfile::tempdir().unwrap());
        let (pki, path) = (Pki::create(&home.path().join("pki"), &env).unwrap(), home.path().join("kubeconfig"));
        let mut keeping = Box::pin(write(&pki, "https://m1".to_owned(), Some(&path), &env).unwrap());
        let first = std::fs::read(&path).unwrap();
        for (days, is_new) in [(243, false), (1, true)] {
            env.clock.timeout(Duration::from_hours(24 * days), &mut keeping).await.unwrap_err();
            assert_eq!(std::fs::read(&path).unwrap() != first, is_new);
        }
    }
}
