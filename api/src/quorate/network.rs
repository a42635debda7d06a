//! The annotations and labels that configure the pod network, the Service proxy and tunnels.

/// On a Node: its public key, and after a comma the next one while it rotates. Nodes read no further ones.
pub const WIREGUARD_KEYS_ANNOTATION: &str = "quorate.io/wireguard-keys";
/// On a Node with a key: the networks that it has routes to, separated by commas.
pub const WIREGUARD_NETWORKS_ANNOTATION: &str = "quorate.io/wireguard-local-networks";
/// On an EndpointSlice that a hub writes: the WireGuard peers in other clusters, as JSON.
pub const WIREGUARD_PEERS_ANNOTATION: &str = "federation.quorate.io/wireguard-peers";
/// On a Node: the UDP port on which it sends and receives VXLAN, if that is not the default.
pub const VXLAN_PORT_LABEL: &str = "quorate.io/vxlan-port";
/// On a Node that keeps a reverse tunnel open. Members look for no tunnel without it.
pub const REVERSE_TUNNEL_ANNOTATION: &str = "network.quorate.io/reverse-tunnel";

/// On an EndpointSlice: the weight of each of its endpoints, a positive decimal number. The default is 1.
pub const ENDPOINT_WEIGHT_ANNOTATION: &str = "quorate.io/endpoint-weight";
/// On a Service: the ranges that may reach its node ports, separated by commas. An empty value admits no client.
pub const NODE_PORT_RANGES_ANNOTATION: &str = "quorate.io/node-port-source-ranges";
/// On a Service: the proxy that implements it. kube-proxy ignores a Service with this label.
pub const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The value of [`PROXY_NAME_LABEL`] that reserves a Service for our proxy, which enforces the ranges of its node ports.
pub const PROXY_NAME: &str = "quorate";
/// On a Service: source ranges by cluster, from which nodes resolve the NetworkPolicies of its namespace.
pub const SOURCE_CLUSTERS_ANNOTATION: &str = "quorate.io/source-clusters";
/// In the `namespaceSelector` of a NetworkPolicy's peer: the peer stands for all pods of the named cluster.
pub const SOURCE_CLUSTER_LABEL: &str = "federation.quorate.io/source-cluster";
