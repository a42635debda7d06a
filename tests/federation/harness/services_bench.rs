//! The figures of multi-cluster services: requests at 200 a second from one cluster to two others, under faults; then
//! weights and global names.

use std::process::Command;

use anyhow::Result;
use quorate_demo::federation::Federation;
use quorate_demo::federation_demo::Line::{self, Await, Lab, Load, Run};
use quorate_demo::federation_demo::perform;
use quorate_env::answer;
use quorate_lab::process::Process;

const ROUNDS: usize = 5;

const SETUP: &[Line] = &[
    Lab("hub 3"),
    Lab("clusters eu us asia containers -- --load-balancer nodes"),
    Lab("join eu us asia"),
    Run("kubectl create namespace shop && on asia create namespace shop"),
    Run("quorate federation place shop --divide eu=1,us=1 --failover-after 1h"),
    Run("kubectl -n shop apply -f \"$TESTS/../demo/web.yaml\" && quorate federation export shop/web"),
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
    drop(load);
    steering(federation)
}

const STEERING_SETUP: &[Line] = &[
    Lab("machine resolver"),
    Run("kubectl -n shop patch service web -p '{\"spec\": {\"type\": \"LoadBalancer\"}}'"),
    Run("quorate federation export shop/web --weights eu=90,us=10 --host shop.global.test --routing failover=eu,us"),
    Await("inside us load shares web.shop.svc.clusterset.local 300 eu=90 us=10"),
];
const ZONE: &str = "echo \"{apiVersion: federation.quorate.io/v1alpha1, kind: GlobalZone, metadata: {name: global.test}, \
                    spec: {nameServers: [ns-eu.test, ns-us.test], resolver: $(cat resolver.address)}}\" | kubectl create -f -";
const EU_RESOLVES: Line = Await(
    "for server in eu us resolver; do dig +short @$(cat $server.address) shop.global.test | grep -xFf eu.address; done",
);
/// Asks the surviving name server and the resolver side by side, and prints when each first answered with `us` alone.
const AWAIT_US: &str = "for server in us resolver; do (
      until [ \"$(dig +short +time=1 +tries=1 @$(cat $server.address) shop.global.test)\" = \"$(cat us.address)\" ]; do
        [ $SECONDS -lt 60 ]; sleep 0.05
      done; date +%s.%N >$server.switched
    ) & done; wait; cat fault us.switched resolver.switched; rm ./*.switched";

/// Weights, and the time until a global name drops a dead cluster. Needs unbound and dig.
fn steering(federation: &mut Federation) -> Result<()> {
    perform(STEERING_SETUP, federation, &mut None)?;
    let shares = federation.sh("inside us load shares web.shop.svc.clusterset.local 2000")?;
    answer::say(format_args!("| weights 90 and 10: percent of 2,000 connections | {} |", shares.trim()))?;

    let name_server =
        |it| format!("inside {it} quorate federation dns --listen $(cat {it}.address):53 --kubeconfig {it}.kc");
    let _servers = [
        background(federation, "dns-eu", &name_server("eu"))?,
        background(federation, "dns-us", &name_server("us"))?,
        background(federation, "unbound", "resolver eu us")?,
    ];
    perform(&[Run(ZONE), EU_RESOLVES, Lab("kill hub")], federation, &mut None)?;
    let mut seconds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        perform(&[EU_RESOLVES, MARK[0], Lab("blackhole eu")], federation, &mut None)?;
        let times = federation.sh(AWAIT_US)?.lines().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        for (seconds, switched) in seconds.iter_mut().zip(&times[1..]) {
            seconds.push(switched - times[0]);
        }
        federation.direct("heal")?;
    }
    for (place, mut seconds) in ["at a member", "through unbound"].into_iter().zip(seconds) {
        seconds.sort_by(f64::total_cmp);
        let (median, worst) = (seconds[ROUNDS / 2], seconds[ROUNDS - 1]);
        answer::say(format_args!(
            "| a dead cluster gone from the global name, {place}: median, worst of {ROUNDS} | {median:.2} s, {worst:.2} s |"
        ))?;
    }
    Ok(())
}

fn background(federation: &Federation, name: &str, line: &str) -> Result<Process> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(federation.programs().into_iter().chain(std::env::split_paths(&inherited)))?;
    let mut command = Command::new("bash");
    command.args(["-c", &format!("exec {line}")]).current_dir(&federation.directory);
    command.env("PATH", path).env("HOME", &federation.directory);
    Process::spawn(name, &federation.directory, command)
}
