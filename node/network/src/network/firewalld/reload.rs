//! Reloads firewalld without changing the machine's rules. A reload replaces the runtime configuration with the permanent
//! one, so the two are compared first.

use std::collections::BTreeSet;
use std::io;

use futures::future::BoxFuture;

const ZONES: &str = "--list-all-zones";
const LISTINGS: [&str; 5] = [
    ZONES,
    "--list-all-policies",
    "--direct --get-all-rules",
    "--direct --get-all-chains",
    "--direct --get-all-passthroughs",
];
/// These are expected in the permanent configuration alone.
const OWN_SECTIONS: [&str; 3] = ["quorate", "quorate-from-pods", "quorate-to-pods"];
const INTERFACES: &str = "interfaces";

/// One value in a listing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Setting {
    /// A zone, a policy or an IP set. A direct rule is a section of its own.
    section: String,
    key: String,
    value: String,
}

/// `command` runs `firewall-cmd`. Returns a setting that a reload would change, in which case there was none.
pub(super) async fn unless_it_changes_rules<'a>(
    command: impl Fn(String) -> BoxFuture<'a, io::Result<String>>,
) -> io::Result<Option<String>> {
    let ip_sets = command("--get-ipsets".to_owned()).await?;
    let permanent_sets = command("--permanent --get-ipsets".to_owned()).await?;
    let mut listings = LISTINGS.map(str::to_owned).to_vec();
    for name in ip_sets.split_whitespace() {
        if !permanent_sets.split_whitespace().any(|other| other == name) {
            return Ok(Some(format!("IP set {name}")));
        }
        listings.push(format!("--info-ipset={name}"));
    }

    for listing in listings {
        let runtime = settings(&command(listing.clone()).await?);
        let permanent = settings(&command(format!("--permanent {listing}")).await?);
        if let Some(changed) = runtime.symmetric_difference(&permanent).find(|setting| setting.key != INTERFACES) {
            return Ok(Some(format!("{} {} {}", changed.section, changed.key, changed.value).trim_end().to_owned()));
        }
    }

    // Docker and NetworkManager bind interfaces at run time only, so waiting for those to be permanent would never end.
    let before = settings(&command(ZONES.to_owned()).await?);
    command("--reload".to_owned()).await?;
    let after = settings(&command(ZONES.to_owned()).await?);
    for Setting { section, value, .. } in before.difference(&after).filter(|setting| setting.key == INTERFACES) {
        if let Err(error) = command(format!("--zone={section} --change-interface={value}")).await {
            tracing::warn!(%error, zone = section, interface = value, "an interface is not back in its firewalld zone");
        }
    }
    Ok(None)
}

/// Neither the order of values nor marks such as `(active)` count.
fn settings(listing: &str) -> BTreeSet<Setting> {
    let mut found = BTreeSet::new();
    let mut section = "";
    let mut key = "";

    for line in listing.lines().filter(|line| !line.trim().is_empty()) {
        let values = if line.starts_with('\t') {
            vec![line.trim()]
        } else if let Some((name, values)) = line.strip_prefix("  ").and_then(|line| line.split_once(':')) {
            key = name;
            values.split_whitespace().collect()
        } else {
            section = line.rsplit_once(" (").filter(|_| line.ends_with(')')).map_or(line, |(name, _)| name);
            key = "";
            vec![""]
        };

        let setting =
            |value: &str| Setting { section: section.to_owned(), key: key.to_owned(), value: value.to_owned() };
        found.extend(values.into_iter().map(setting));
    }

    found.retain(|setting| !OWN_SECTIONS.contains(&setting.section.as_str()));
    found
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use parking_lot::Mutex;

    use super::*;

    const PUBLIC: &str = "public\n  target: default\n  interfaces: \n  ports: 22/tcp 80/tcp\n  rich rules: \n\n";
    const OWN: &str = "quorate (active)\n  target: default\n  interfaces: qpod+\n\n";

    /// The outcome and the commands that change something, if `listing` prints `runtime` until a reload.
    async fn reload(listing: &str, runtime: &str) -> (Option<String>, Vec<String>) {
        let changes = Mutex::new(Vec::new());
        let command = |arguments: String| {
            let mut changes = changes.lock();
            let output = match arguments.trim_start_matches("--permanent ") {
                _ if arguments == listing && changes.is_empty() => runtime.to_owned(),
                ZONES if arguments != ZONES => format!("{PUBLIC}{OWN}"),
                ZONES => PUBLIC.to_owned(),
                "--get-ipsets" => "banned\n".to_owned(),
                "--info-ipset=banned" => "banned\n  type: hash:ip\n  entries: \n".to_owned(),
                _ => String::new(),
            };
            if arguments == "--reload" || arguments.starts_with("--zone") {
                changes.push(arguments);
            }
            std::future::ready(Ok(output)).boxed()
        };

        let outcome = unless_it_changes_rules(command).await.unwrap();
        (outcome, changes.into_inner())
    }

    #[tokio::test]
    async fn a_reload_keeps_interfaces_in_their_zones() {
        let runtime = PUBLIC
            .replace("public", "public (default, active)")
            .replace("interfaces: ", "interfaces: eth1")
            .replace("22/tcp 80/tcp", "80/tcp 22/tcp");

        let (conflict, changes) = reload(ZONES, &runtime).await;
        assert_eq!(conflict, None);
        assert_eq!(changes, ["--reload", "--zone=public --change-interface=eth1"]);
    }

    #[tokio::test]
    async fn a_rule_that_a_reload_would_change_prevents_it() {
        let rich = r#"rule family="ipv6" source address="2001:db8::1" drop"#;
        let direct = "ipv4 filter INPUT 0 -s 192.0.2.1 -j DROP";

        for (listing, runtime, named) in [
            (ZONES, PUBLIC.replace("80/tcp", "80/tcp 443/tcp"), "public ports 443/tcp"),
            (ZONES, PUBLIC.replace(" 80/tcp", ""), "public ports 80/tcp"),
            (ZONES, PUBLIC.replace("rules: ", &format!("rules: \n\t{rich}")), &format!("public rich rules {rich}")),
            ("--direct --get-all-rules", format!("{direct}\n"), direct),
            ("--get-ipsets", "banned other\n".to_owned(), "IP set other"),
            (
                "--info-ipset=banned",
                "banned\n  type: hash:ip\n  entries: 192.0.2.1\n".to_owned(),
                "banned entries 192.0.2.1",
            ),
        ] {
            assert_eq!(reload(listing, &runtime).await, (Some(named.to_owned()), Vec::new()));
        }
    }
}
