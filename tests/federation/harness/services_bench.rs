//! The figures of multi-cluster services: requests at 200 a second from one cluster to two others, under faults.

use anyhow::Result;
use quorate_tests::answer;
use quorate_tests::federation::Federation;
use quorate_tests::federation_demo::Line::{self, Await, Lab, Load, Run};
use quorate_tests::federation_demo::perform;

const ROUNDS: usize = 5;

const SETUP: &[Line] = &[
    Lab("hub 3"),
    Lab("clusters eu us asia containers"),
    Lab("join eu us asia"),
    Run("kubectl create namespace shop && on asia create namespace shop"),
    Run("quorate federation place shop --divide eu=1,us=1 --failover-after 1h"),
    Run("kubectl -n shop apply -f \"$TESTS/federation/web.yaml\" && quorate federation export shop/web"),
    Load(200),
];
const BOTH_SERVE: &[Line] = &[Run("load mark step"), Await("load settled load.log step 400 | grep 'by eu us'")];
const ONE_SERVES: &[Line] = &[Await("load settled load.log fault 600 | grep 'by us'")];
const MARK: &[Line] = &[Run("load mark fault")];

pub(crate) fn figures(federation: &mut Federation) -> Result<()> {
    let mut load = None;
    let mut play = |federation: &mut Federation, parts: &[&[Line]]| perform(&parts.concat(), federation, &mut load);
    play(federation, &[SETUP, BOTH_SERVE, MARK])?;

    play(federation, &[&[Lab("kill hub-leader")], BOTH_SERVE, &[Lab("start hub"), Lab("blackhole hub")]])?;
    play(federation, &[&BOTH_SERVE.repeat(5), &[Lab("heal")], &BOTH_SERVE.repeat(5)])?;
    let failed = federation.sh("load failed load.log fault")?;
    answer::say(format_args!(
        "| requests while the hub's leader is killed, then the hub cut off | {} |",
        failed.trim()
    ))?;

    for (what, fault, repair) in [("killed", "crash eu", "start eu"), ("blackholed", "blackhole eu", "heal")] {
        let mut seconds = Vec::new();
        for _ in 0..ROUNDS {
            play(federation, &[MARK, &[Lab(fault)], ONE_SERVES])?;
            seconds.push(federation.sh("load recovery load.log fault")?.trim().parse::<f64>()?);
            play(federation, &[&[Lab(repair)], BOTH_SERVE])?;
        }
        seconds.sort_by(f64::total_cmp);
        let (median, worst) = (seconds[ROUNDS / 2], seconds[ROUNDS - 1]);
        answer::say(format_args!(
            "| requests good again after a cluster is {what}: median, worst of {ROUNDS} | {median:.2} s, {worst:.2} s |"
        ))?;
    }
    Ok(())
}
