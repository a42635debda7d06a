//! The command line: one definition that serves flags, `--config` files, completion and help.

pub(crate) mod completion;
pub(crate) mod config_file;
pub(crate) mod flagz;
mod help;

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::flags::commands::{Balancer, Kubeconfig, Member, Node, PkiCommand, Server, Status, Token, Up};
use crate::{command, flags};

/// The Kubernetes API on a Raft-replicated core: store, API server, scheduler, controllers and node agent in one
/// binary.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = crate::process::version::TEXT, args_override_self = true, propagate_version = true)]
#[command(arg_required_else_help = true, subcommand_required = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a single-member cluster with a node, in this process, and write a kubeconfig.
    Up(Box<Up>),
    /// Run one control-plane member: store, API server, scheduler and controllers.
    Server(Box<Server>),
    /// Run the store alone, for clients of etcd: etcd's flags, etcd's API.
    Store(Box<flags::store::Store>),
    /// Save, list, inspect and restore snapshots and backups of the store.
    #[command(subcommand)]
    Snapshot(flags::backup::Snapshot),
    /// List an object's versions, or what was created, changed and deleted in a namespace.
    History(command::history::History),
    /// Bring a namespace or one object back into the running cluster, as it was at an earlier time.
    Restore(command::restore::Restore),
    /// Make a new cluster from the data directory of a stopped member whose quorum is lost for good.
    Recover(command::recover::Recover),
    /// List volumes, empty their trash, and recover or move them to another node.
    #[command(subcommand)]
    Volume(command::volume::Volume),
    /// Run a node: the agent that starts pods, the service proxy and the cluster DNS.
    Node(Box<Node>),
    /// Check this machine for what a node needs, and print the fix for each failure.
    Doctor(command::doctor::Doctor),
    /// Remove what a stopped node has left on this machine; volumes stay unless asked.
    Reset(command::reset::Reset),
    /// Show members, leader, term, applied revision, latencies, encryption keys, zones and nodes.
    Status(Box<Status>),
    /// List the ranges of the pod network, or add one so that more nodes can join.
    #[command(subcommand)]
    PodRanges(command::pod_ranges::PodRanges),
    /// Upgrade the members and the nodes to another binary, one at a time.
    Upgrade(command::upgrade::Upgrade),
    /// Collect what a bug report needs into one text file, without secrets.
    SupportBundle(command::support_bundle::SupportBundle),
    /// Serve a live, read-only web page of the cluster or hub, on loopback.
    Console(command::console::Console),
    /// Explain why a pod is pending or was placed where it is, and what would make it fit.
    Why(command::why::Why),
    /// Plan moves of pods to other nodes, and with --apply carry them out.
    Reschedule(Box<command::reschedule::Reschedule>),
    /// Add the API of quota pools or of the rescheduler to a cluster.
    Install(command::install::Install),
    /// List, add, remove and replace the members of the control plane.
    #[command(subcommand)]
    Member(Member),
    /// Join clusters to a hub, place workloads on them, and route services between them.
    #[command(subcommand)]
    Federation(command::federation::Federation),
    /// Write a kubeconfig for the cluster whose PKI directory is given.
    Kubeconfig(Kubeconfig),
    /// Create, list and delete the tokens that let nodes join.
    #[command(subcommand)]
    Token(Token),
    /// Create and rotate the CAs and the token key that all members of a cluster share.
    #[command(subcommand)]
    Pki(PkiCommand),
    /// Balance connections to a loopback address over the live members.
    Balancer(Balancer),
    /// Write a directory for KUBEBUILDER_ASSETS, on which envtest suites run, and print its path.
    Envtest(command::envtest::Envtest),
    /// Print the completion script of a shell.
    Completion { shell: Shell },
    /// Print version, commit and feature level.
    Version,
}
