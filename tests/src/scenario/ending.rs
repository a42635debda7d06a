//! The leader ends in order: unready first, then drained, then its leadership handed over.

use anyhow::{Result, ensure};

use quorate_demo::cluster::Cluster;
use quorate_demo::scenario::failover::{client, judge, restart_stopped, runtime, under_load};

pub(crate) fn stop_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    let name = cluster.members[leader].name.clone();
    let kubeconfig = cluster.kubectl_of(&cluster.members[leader])?.kubeconfig;
    let ((history, fault), codes) = runtime()?.block_on(async {
        let direct = client(&kubeconfig).await?;
        let readiness = tokio::spawn(follow_readiness(direct));
        let told = under_load(cluster, leader, "ending", |process| process.stop_well()).await?;
        Ok::<_, anyhow::Error>((told, readiness.await?))
    })?;
    ensure!(codes == [200, 500], "the ending leader's /readyz answered {codes:?} before it was gone");
    judge(&history, &fault)?;
    // It was there to see its successor: nobody had to wait for its absence to be noticed.
    let log = std::fs::read_to_string(&cluster.members[leader].process.log)?;
    let ending = log.rsplit_once("shutting down").map_or("", |(_, ending)| ending);
    let successor = ending.lines().find(|line| line.contains("leader elected") && line.contains("is_self=false"));
    ensure!(successor.is_some(), "leadership was not handed over:\n{ending}");
    ensure!(cluster.members[cluster.leader()?].name != name, "{name} still leads");
    cluster.kubectl.run(&["delete", "configmaps", "-l", "history=ending", "--wait=false"])?;
    restart_stopped(cluster)
}

/// What `/readyz` answers, each change once, until nobody answers any more.
async fn follow_readiness(client: kube::Client) -> Vec<u16> {
    let mut codes = Vec::new();
    loop {
        let Ok(request) = http::Request::get("/readyz").body(Vec::new()) else { return codes };
        let code = match client.request_text(request).await {
            Ok(_) => 200,
            Err(kube::Error::Api(status)) => status.code,
            Err(_gone) => return codes,
        };
        if codes.last() != Some(&code) {
            codes.push(code);
        }
    }
}
