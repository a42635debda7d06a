//! Wires the crates into what runs: a member of the control plane, what only its leader runs, and a node.

pub(crate) mod admin_kubeconfig;
pub(crate) mod backups;
mod client_metrics;
pub(crate) mod control_plane;
pub(crate) mod etcd_api;
mod health;
mod hub_checks;
mod hub_metrics;
mod hub_role;
mod hub_routes;
mod leader_parts;
mod member_metrics;
pub(crate) mod node_agent;
pub(crate) mod upgrade;
mod virtual_ip;
