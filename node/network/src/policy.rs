//! NetworkPolicy: each node filters the connections of its own pods in the nftables table `inet quorate_policy`.
//!
//! Start reading at [`compile`] (a policy becomes chains), then [`engine`] (which chains and set elements this node
//! needs, and the difference to what the kernel has), then [`ruleset`] (the constant rules and the text of a
//! transaction). All of that is pure; `network::enforcer` is the task that feeds it and runs the transactions.
//!
//! A pod's interface (on another plugin's network, its address) maps to a chain, which jumps to one chain for each policy that selects the pod and then drops.
//! The pods that a rule names are a set of addresses. Chains and sets are named by a hash of their content, so equal
//! ones are shared, and a change of a pod or a namespace changes set elements only.
//!
//! Invariants:
//! - the transactions, applied one after another, admit exactly what the policies say (`tests`);
//! - CNI ADD returns only when every policy that existed before the call is in force for the pod (`Enforcer::attach`);
//! - nothing is written before the watches have listed, so the rules of a stopped agent stay in force until then;
//! - without a policy in the cluster, pods and namespaces are not watched; without an isolated pod, there is no table.

pub(crate) mod clusters;
pub(crate) mod compile;
pub(crate) mod engine;
pub(crate) mod ruleset;
pub(crate) mod selection;
#[cfg(test)]
mod tests;

pub(crate) use ruleset::TABLE;
