//! What plugin and agent say to each other, and the formats of the CNI specification.
//!
//! During an upgrade the two are different releases, so the bytes of [`Request`] and [`Response`] must not change.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::proxy::planner::{HostPort, HostProtocol};

/// Versions of the specification that are spoken.
pub const VERSIONS: [&str; 4] = ["0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// Configuration and environment of one call.
pub const MAX_REQUEST_BYTES: u64 = 1 << 20;
/// The next hop of every pod, as the result of an ADD reports it.
pub(crate) const POD_GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
pub(crate) const POD_GATEWAY_IPV6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// Error codes of the specification.
pub mod code {
    pub(crate) const INCOMPATIBLE_VERSION: u32 = 1;
    pub(crate) const INVALID_ENVIRONMENT: u32 = 4;
    pub(crate) const IO: u32 = 5;
    pub(crate) const DECODE: u32 = 6;
    pub(crate) const INVALID_CONFIGURATION: u32 = 7;
    pub(crate) const TRY_AGAIN: u32 = 11;
    pub(crate) const NOT_AVAILABLE: u32 = 50;
    /// From here on a plugin's own codes.
    pub const FAILED: u32 = 100;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Command {
    Add,
    Del,
    Check,
    Status,
    Gc,
}

/// One call, as the agent gets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub command: Command,
    #[serde(default)]
    pub sandbox: String,
    #[serde(default)]
    pub interface: String,
    /// Absent in a DEL of a sandbox whose namespace is gone.
    #[serde(default)]
    pub namespace_path: Option<PathBuf>,
    /// `namespace/name` of the pod, for messages.
    #[serde(default)]
    pub pod: String,
    #[serde(default)]
    pub host_ports: Vec<HostPort>,
    /// Sandboxes that exist, for GC.
    #[serde(default)]
    pub alive: Vec<Attachment>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ipv6_host_ports: Vec<Ipv6HostPort>,
}

/// A host port whose `hostIP` is an IPv6 address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6HostPort {
    pub address: Ipv6Addr,
    pub port: HostPort,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    #[serde(rename = "containerID")]
    pub sandbox: String,
    #[serde(rename = "ifname")]
    pub interface: String,
}

/// The agent's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    Added(Added),
    Done,
    Failed(CniError),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Added {
    pub address: Ipv4Addr,
    pub host_interface: String,
    pub host_mac: String,
    pub pod_mac: String,
    pub mtu: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    /// The pod does not have `address`, which only numbers its allocation.
    #[serde(default, rename = "ipv6_only", skip_serializing_if = "std::ops::Not::not")]
    pub ipv6_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message} (CNI code {code})")]
pub struct CniError {
    pub code: u32,
    pub message: String,
    #[serde(default)]
    pub details: String,
}

impl CniError {
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: String::new() }
    }
}

/// The part of the plugin's configuration that is read.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkConfig {
    #[serde(default)]
    pub cni_version: String,
    #[serde(default)]
    pub socket: PathBuf,
    #[serde(default)]
    pub runtime_config: RuntimeConfig,
    #[serde(default)]
    pub prev_result: Option<Value>,
    #[serde(default, rename = "cni.dev/valid-attachments")]
    pub valid_attachments: Vec<Attachment>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuntimeConfig {
    #[serde(default)]
    port_mappings: Vec<PortMapping>,
}

/// containerd writes the names with capitals, which plugins in Go do not notice.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PortMapping {
    #[serde(default, alias = "HostPort")]
    host_port: i64,
    #[serde(alias = "ContainerPort")]
    container_port: u16,
    #[serde(default, alias = "Protocol")]
    protocol: String,
    #[serde(default, rename = "hostIP", alias = "HostIP")]
    host_ip: String,
}

impl RuntimeConfig {
    /// The published ports of IPv4 addresses; mappings without a host port are the runtime's way to say "none".
    pub fn host_ports(&self) -> Result<Vec<HostPort>, CniError> {
        self.port_mappings
            .iter()
            .filter(|mapping| mapping.host_port > 0 && !mapping.host_ip.contains(':'))
            .map(PortMapping::host_port)
            .collect()
    }

    pub(crate) fn ipv6_host_ports(&self) -> Result<Vec<Ipv6HostPort>, CniError> {
        let published = self.port_mappings.iter().filter(|mapping| mapping.host_port > 0);
        published
            .filter_map(|mapping| Some((mapping.host_ip.parse().ok()?, mapping)))
            .map(|(address, mapping)| {
                let port = PortMapping { host_ip: String::new(), ..mapping.clone() }.host_port()?;
                Ok(Ipv6HostPort { address, port })
            })
            .collect()
    }
}

impl PortMapping {
    fn host_port(&self) -> Result<HostPort, CniError> {
        let invalid = |what: &str| CniError::new(code::INVALID_CONFIGURATION, format!("portMappings: {what}"));
        let protocol = match self.protocol.to_ascii_lowercase().as_str() {
            "" | "tcp" => HostProtocol::Tcp,
            "udp" => HostProtocol::Udp,
            "sctp" => HostProtocol::Sctp,
            other => return Err(invalid(&format!("unknown protocol {other:?}"))),
        };
        let host_ip = match self.host_ip.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_unparsable| invalid(&format!("bad hostIP {text:?}")))?),
        };
        let host_port =
            u16::try_from(self.host_port).map_err(|_range| invalid(&format!("bad hostPort {}", self.host_port)))?;
        Ok(HostPort { host_ip, host_port, protocol, container_port: self.container_port })
    }
}

/// The result of an ADD in the words of the specification.
pub(crate) fn add_result(version: &str, interface: &str, namespace_path: &str, added: &Added) -> Value {
    let ipv4 = (!added.ipv6_only).then(|| ("4", format!("{}/32", added.address), "0.0.0.0/0", POD_GATEWAY.to_string()));
    let ipv6 = added.ipv6.map(|address| ("6", format!("{address}/128"), "::/0", POD_GATEWAY_IPV6.to_string()));

    let mut ips = Vec::new();
    let mut routes = Vec::new();
    for (family, address, everywhere, gateway) in ipv4.into_iter().chain(ipv6) {
        let mut ip = json!({"address": address, "gateway": gateway, "interface": 1});
        if version.starts_with("0.") {
            ip["version"] = json!(family);
        }
        ips.push(ip);
        routes.push(json!({"dst": everywhere, "gw": gateway}));
    }

    json!({
        "cniVersion": version,
        "interfaces": [
            {"name": added.host_interface, "mac": added.host_mac},
            {"name": interface, "mac": added.pod_mac, "sandbox": namespace_path},
        ],
        "ips": ips,
        "routes": routes,
        "dns": {},
    })
}

pub(crate) fn error_result(version: &str, error: &CniError) -> Value {
    let mut body = json!({"cniVersion": version, "code": error.code, "msg": error.message});
    if !error.details.is_empty() {
        body["details"] = json!(error.details);
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_mappings_of_a_runtime_are_read() {
        let config: NetworkConfig = serde_json::from_value(json!({
            "cniVersion": "1.0.0", "name": "quorate", "type": "quorate-cni", "socket": "/run/x.sock",
            "runtimeConfig": {"portMappings": [
                {"HostPort": 8080, "ContainerPort": 80, "Protocol": "tcp", "HostIP": "127.0.0.1"},
                {"hostPort": 53, "containerPort": 5353, "protocol": "UDP"},
                {"hostPort": 0, "containerPort": 1},
                {"hostPort": 9, "containerPort": 9, "hostIP": "::1"}]}
        }))
        .unwrap();
        let ports = config.runtime_config.host_ports().unwrap();
        assert_eq!(ports.len(), 2);
        assert_eq!(
            (ports[0].host_ip, ports[0].host_port, ports[0].container_port),
            (Some(Ipv4Addr::LOCALHOST), 8080, 80)
        );
        assert_eq!((ports[1].protocol, ports[1].container_port), (HostProtocol::Udp, 5353));
    }

    #[test]
    fn bad_port_mappings_are_named() {
        let config: NetworkConfig = serde_json::from_value(json!({
            "runtimeConfig": {"portMappings": [{"hostPort": 70000, "containerPort": 80}]}
        }))
        .unwrap();
        let error = config.runtime_config.host_ports().unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (7, "portMappings: bad hostPort 70000"));
    }

    /// Decodes `text`, and checks that it encodes to the same bytes.
    fn round_trip<T: Serialize + serde::de::DeserializeOwned>(text: &str) -> T {
        let message: T = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&message).unwrap(), text);
        message
    }

    #[test]
    fn requests_have_the_bytes_of_release_0_3_0() {
        let port = r#"{"host_ip":null,"host_port":8080,"protocol":"tcp","container_port":80}"#;
        let sandbox = r#""command":"ADD","sandbox":"a","interface":"eth0","namespacePath":"/run/netns/a","pod":"d/p""#;

        let ipv4: Request = round_trip(&format!(r#"{{{sandbox},"hostPorts":[{port}],"alive":[]}}"#));
        assert_eq!((ipv4.host_ports.len(), ipv4.ipv6_host_ports.len()), (1, 0));

        let ipv6_ports = format!(r#""ipv6HostPorts":[{{"address":"fd00::1","port":{port}}}]"#);
        let ipv6: Request = round_trip(&format!(r#"{{{sandbox},"hostPorts":[],"alive":[],{ipv6_ports}}}"#));
        assert_eq!(ipv6.ipv6_host_ports[0].port, ipv4.host_ports[0]);
    }

    #[test]
    fn responses_have_the_bytes_of_release_0_3_0() {
        assert_eq!(round_trip::<Response>(r#""done""#), Response::Done);
        let failed: Response = round_trip(r#"{"failed":{"code":11,"message":"later","details":""}}"#);
        assert_eq!(failed, Response::Failed(CniError::new(code::TRY_AGAIN, "later")));

        let link = r#""address":"10.244.1.5","hostInterface":"qpod1","hostMac":"h","podMac":"p","mtu":1400"#;
        let ipv4 = json!({"address": "10.244.1.5/32", "gateway": "169.254.1.1", "interface": 1});
        let ipv6 = json!({"address": "fd00::5/128", "gateway": "fe80::1", "interface": 1});
        for (more, ips) in [
            ("", json!([ipv4])),
            (r#","ipv6":"fd00::5""#, json!([ipv4, ipv6])),
            (r#","ipv6":"fd00::5","ipv6_only":true"#, json!([ipv6])),
        ] {
            let response: Response = round_trip(&format!(r#"{{"added":{{{link}{more}}}}}"#));
            let Response::Added(added) = response else { panic!("{response:?}") };
            assert_eq!(add_result("1.0.0", "eth0", "/run/netns/a", &added)["ips"], ips);
        }
    }

    #[test]
    fn old_versions_name_the_family_of_an_address() {
        let added = Added {
            address: Ipv4Addr::new(10, 244, 1, 5),
            host_interface: "qpod1".into(),
            host_mac: "ee:ee:ee:ee:ee:ee".into(),
            pod_mac: "0a:58:0a:f4:01:05".into(),
            mtu: None,
            ipv6: None,
            ipv6_only: false,
        };
        let old = add_result("0.4.0", "eth0", "/run/netns/x", &added);
        assert_eq!(old["ips"][0]["version"], "4");
        let new = add_result("1.0.0", "eth0", "/run/netns/x", &added);
        assert_eq!(new["ips"], json!([{"address": "10.244.1.5/32", "gateway": "169.254.1.1", "interface": 1}]));
    }
}
