//! `quorate federation`: one file per subcommand. But for `agent`, `firewall` and `dns`, each only reads and writes API objects.

mod adopt;
mod agent;
mod confirm_restore;
mod dns;
mod drain;
mod dry_run;
mod explain;
mod export;
mod firewall;
mod join;
mod kubeconfig;
mod leave;
mod pause;
mod place;
mod rebalance;
mod rollout;
mod status;
mod token;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Federation {
    /// Show the member clusters, Placements and exports, and what needs attention.
    Status(status::Status),
    // Members.
    /// Add a cluster that the hub can reach, or replace its credential.
    Join(join::Join),
    /// Remove a cluster from the federation. Nothing in it is deleted unless asked.
    Leave(leave::Leave),
    /// Add a cluster that the hub cannot reach, and print a one-time token for its agent.
    Token(token::Token),
    /// Connect a member cluster to its hub by one outbound connection. Run it in or beside the member cluster.
    Agent(agent::Agent),
    /// Print a kubeconfig with a context for each member cluster, through the hub, and a context `all` that spans them.
    Kubeconfig(kubeconfig::Kubeconfig),
    // Placement.
    /// Say which clusters get the objects of a namespace. Settings whose flags are not given are kept.
    Place(Box<place::Place>),
    /// Take a namespace that runs in a member cluster into the hub, without restarting a pod.
    Adopt(adopt::Adopt),
    /// Show where an object or a namespace is, why, and what is waiting or has failed.
    Explain(explain::Explain),
    /// Follow, approve or undo the staged rollout of a namespace.
    #[command(subcommand)]
    Rollout(rollout::Command),
    /// Move everything away from a cluster.
    Drain(drain::Drain),
    /// Leave the copies in a cluster as they are, and report drift instead of undoing it.
    Pause(pause::Pause),
    /// Decide placements afresh: fail back, and use clusters that have joined since.
    Rebalance(rebalance::Rebalance),
    /// List what a restored hub would delete or roll back in its member clusters, and let it.
    ConfirmRestore(confirm_restore::ConfirmRestore),
    // Services.
    /// Make a Service reachable from every cluster, as NAME.NAMESPACE.svc.clusterset.local.
    Export(export::Export),
    /// On a node of an upstream member cluster: serve the node ports of exports, to the other clusters' nodes alone.
    Firewall(firewall::Firewall),
    /// Beside a member cluster: answer DNS queries for the hosts of exports, with the load balancers that pass probes.
    Dns(dns::Dns),
}

pub(crate) fn run(command: &Federation) -> anyhow::Result<()> {
    match command {
        Federation::Status(flags) => status::run(flags),
        // Members.
        Federation::Join(flags) => join::run(flags),
        Federation::Leave(flags) => leave::run(flags),
        Federation::Token(flags) => token::run(flags),
        Federation::Agent(flags) => agent::run(flags),
        Federation::Kubeconfig(flags) => kubeconfig::run(flags),
        // Placement.
        Federation::Place(flags) => place::run(flags),
        Federation::Adopt(flags) => adopt::run(flags),
        Federation::Explain(flags) => explain::run(flags),
        Federation::Rollout(command) => rollout::run(command),
        Federation::Drain(flags) => drain::run(flags),
        Federation::Pause(flags) => pause::run(flags),
        Federation::Rebalance(flags) => rebalance::run(flags),
        Federation::ConfirmRestore(flags) => confirm_restore::run(flags),
        // Services.
        Federation::Export(flags) => export::run(flags),
        Federation::Firewall(flags) => firewall::run(flags),
        Federation::Dns(flags) => dns::run(flags),
    }
}
