//! The second act of `make demo`: an application in two clusters outlives one of them, under load from a third.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use self::Line::{Await, Lab, Load, Report, Run, Show};
use crate::federation::Federation;
use crate::tools::repository;
use quorate_lab::await_until::await_until;
use quorate_lab::process::Process;
use quorate_terminal::answer;

const DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
pub enum Line {
    /// A directive of the lab.
    Lab(&'static str),
    /// A command that a user would type; it is printed with its output.
    Show(&'static str),
    /// A command whose output alone is printed.
    Report(&'static str),
    Run(&'static str),
    /// A command that is repeated until it succeeds.
    Await(&'static str),
    /// Starts the requests from the third cluster, this many a second.
    Load(u16),
}

pub const STEPS: &[(&str, &[Line])] = &[
    ("a hub and three clusters with the same pod range", &[Lab("hub"), Lab("clusters eu us asia containers")]),
    (
        "the clusters joined",
        &[
            Show("quorate federation join eu --member-kubeconfig eu.kc --region europe"),
            Show("quorate federation join us --member-kubeconfig us.kc --region america"),
            Show("quorate federation join asia --member-kubeconfig asia.kc --region asia"),
            Await("kubectl wait clusters --all --for=condition=Ready"),
            Show("kubectl get clusters"),
        ],
    ),
    (
        "an application divided over two, and exported",
        &[
            Run("cp \"$DEMO/web.yaml\" ."),
            Show("kubectl create namespace shop"),
            Show("quorate federation place shop --divide eu=1,us=1 --failover-after 10s"),
            Show("kubectl -n shop apply -f web.yaml"),
            Show("quorate federation export shop/web"),
            Await("kubectl -n shop rollout status deployment/web"),
            Show("quorate federation explain -n shop deployment/web"),
        ],
    ),
    (
        "a client in the third reaches both",
        &[
            Run("on asia create namespace shop"),
            Await("on asia -n shop run client --image=busybox:1 -- sleep 3600"),
            Await("on asia -n shop exec client -- wget -qO- web.shop.svc.clusterset.local"),
            Show("kubectl --kubeconfig asia.kc -n shop exec client -- wget -qO- web.shop.svc.clusterset.local"),
            Run("load mark start"),
            Load(50),
            Await("load settled load.log start | grep 'eu us'"),
        ],
    ),
    (
        "a bad release stopped in the first stage, and rolled back",
        &[
            Run("cp \"$DEMO/stages.yaml\" ."),
            Show("kubectl -n shop patch placement shop --type merge --patch-file stages.yaml"),
            Await("kubectl -n shop wait placement/shop --for=condition=RolledOut"),
            Show(
                "kubectl -n shop patch deployment web --type json -p '[{\"op\": \"add\", \"path\": \"/spec/template/spec/containers/0/command\", \"value\": [\"/missing\"]}]'",
            ),
            Report(
                "echo '$ quorate federation rollout status -n shop'; ! quorate federation rollout status -n shop 2>&1",
            ),
            Run("test \"$(on us -n shop get replicasets -o name | wc -l)\" = 1"),
            Show("kubectl -n shop rollout undo deployment/web"),
            Await("kubectl -n shop wait placement/shop --for=condition=RolledOut"),
        ],
    ),
    (
        "cluster eu killed under 50 requests a second; requests good again",
        &[
            Run("load mark death"),
            Lab("blackhole eu"),
            Lab("crash eu"),
            Await("load settled load.log death 150 | grep 'by us'"),
            Report("echo \"the last failed request began $(load recovery load.log death) s after the fault\""),
        ],
    ),
    (
        "its replica moved to us",
        &[
            Await("test \"$(on us -n shop get deployment web -o jsonpath='{.status.readyReplicas}')\" = 2"),
            Show("quorate federation explain -n shop deployment/web"),
        ],
    ),
    (
        "cluster eu healed, and back in service",
        &[
            Lab("heal"),
            Lab("start eu"),
            Await("kubectl wait cluster/eu --for=condition=Ready"),
            Show("quorate federation rebalance"),
            Await("test \"$(on us -n shop get deployment web -o jsonpath='{.spec.replicas}')\" = 1"),
            Run("load mark healed"),
            Await("load settled load.log healed | grep 'eu us'"),
            Show("quorate federation explain -n shop deployment/web"),
        ],
    ),
];

/// Performs one step. `load` holds the process that [`Line::Load`] starts.
pub fn perform(lines: &[Line], federation: &mut Federation, load: &mut Option<Process>) -> Result<()> {
    for line in lines {
        match *line {
            Lab(directive) => federation.direct(directive)?,
            Run(command) => drop(federation.sh(command)?),
            Await(command) => drop(await_until(command, DEADLINE, || federation.sh(command).map(Some))?),
            Show(command) | Report(command) => {
                if matches!(line, Show(_)) {
                    answer::say(format_args!("    $ {command}"))?;
                }
                for line in federation.sh(command)?.lines() {
                    answer::say(format_args!("    {line}"))?;
                }
            }
            Load(rate) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", federation.machine("asia")?.namespace.display()));
                command.arg(repository().join("demo/bin/load"));
                command.args(["run", "web.shop.svc.clusterset.local", &rate.to_string(), "1"]);
                *load = Some(Process::spawn("load", &federation.directory, command)?);
            }
        }
    }
    Ok(())
}
