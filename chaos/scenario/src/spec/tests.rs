//! Reading, validating and planning, as the command does them in turn.

use std::path::Path;
use std::time::Duration;

use super::step::{Step, faults};
use super::*;
use crate::plan;
use crate::validate::{self, Mode};

const OWN: Mode = Mode::Own { has_upgrade_binary: false };
const EXISTING: Mode = Mode::Existing { allow_cluster_faults: false };

fn checked(text: &str, mode: Mode) -> Result<Scenario, String> {
    let scenario = read(text, "test").and_then(|scenario| validate::check(&scenario, mode).map(|()| scenario));
    scenario.map_err(|problem| format!("{}: {}", problem.line, problem.message))
}

fn assert_refused(text: &str, mode: Mode, beginning: &str) {
    let message = checked(text, mode).err().unwrap_or_else(|| panic!("accepted: {text}"));
    assert!(message.starts_with(beginning), "{text}\n{message}");
}

#[test]
fn the_ready_scenarios_are_valid() {
    let folder = std::path::absolute("../../examples/chaos").unwrap();
    for name in [
        "leader-loss",
        "zone-loss",
        "node-loss",
        "split-brain",
        "cluster-loss",
        "rolling-upgrade",
        "redis",
        "zone-survival",
        "half-broken-leader",
    ] {
        let text = read_text(&folder.join(format!("{name}.yaml"))).unwrap();
        assert_eq!(checked(&text, Mode::Own { has_upgrade_binary: true }).unwrap().name, name);
    }
}

#[test]
fn a_bad_fault_is_refused_with_its_line_and_the_next_step() {
    for (fault, beginning) in [
        ("kil: leader", "3: unknown fault \"kil\"; use one of: kill, stop,"),
        ("kill: leader\n  fro: 5s", "4: unknown key \"fro\" in kill; use one of: kill, for"),
        ("kill: leader", "3: kill needs `for`, as in `for: 5s`"),
        ("kill: leader\n  for: 5", "4: invalid duration \"5\" (examples:"),
        ("kill: leader\n  for: -5s", "4: -5s is out of range"),
        ("kill: leader\n  for:", "4: the value is missing"),
        ("kill: leader\n  kill: node", "4: \"kill\" is already set on line 3"),
        ("kill: leader\n  pause: node", "4: kill and pause are in one item"),
        ("{kill: boss, for: 1s}", "3: unknown target \"boss\"; use one of: leader,"),
        ("{kill: node/n9, for: 1s}", "3: unknown node \"n9\"; use one of: node-1, node-2, node-3"),
        ("{kill: zone/d, for: 1s}", "3: unknown zone \"d\"; use one of: a, b, c"),
        ("{kill: host/db, for: 1s}", "3: unknown host \"db\": the topology has no hosts"),
        ("{clockJump: host/db, by: 9s, for: 1s}", "3: clockJump cannot target host/db"),
        ("kill: 0%/app=web", "3: \"0%\" is no share of pods"),
        ("{kill: hub, for: 1s}", "3: the topology is a single cluster"),
        ("{kill: zone-of/, for: 1s}", "3: the label selector is empty"),
        ("{drain: zone-of/app=db, for: 1s}", "3: drain cannot target zone-of/app=db"),
        ("kill: pods/", "3: the label selector is empty"),
        ("{kill: pod/app=web, for: 1s}", "3: a deleted pod does not come back"),
        ("{delay: pod/app=web, to: node, by: 1s, for: 1s}", "3: the other side of pods cannot be node"),
        ("{stress: node, cpu: 1, for: 1s}", "3: stress cannot target node"),
        ("{stress: pod/app=web, memory: 256m, for: 1s}", "3: invalid amount \"256m\""),
        ("{loss: leader, rate: 0.5, for: 1s}", "3: invalid percentage \"0.5\""),
        ("{cut: leader, ports: [], for: 1s}", "3: the list is empty; name a port"),
        ("{partition: all, for: 1s}", "3: `partition all for 1s` leaves no machine on the other side"),
        ("{clockJump: leader, by: 1s, for: 1s}", "3: a jump this small cannot be confirmed"),
        ("upgrade: all", "3: upgrade needs the new binary"),
        ("moveLeader: node", "3: moveLeader cannot target node; use follower or member/NAME"),
        ("{hangApply: node, for: 1s}", "3: hangApply cannot target node; use leader, follower, member or member/NAME"),
        ("{dropInbound: zone/a, for: 1s}", "3: dropInbound cannot target zone/a"),
        ("{dropLarge: leader, to: follower, for: 1s}", "3: unknown key \"to\" in dropLarge"),
        ("stallLog: leader", "3: stallLog needs `for`"),
        ("parallel: []", "3: the list is empty"),
    ] {
        assert_refused(&format!("topology: {{}}\nfaults:\n- {fault}\n"), OWN, beginning);
    }
}

#[test]
fn other_mistakes_are_refused_with_their_line() {
    for (rest, beginning) in [
        ("expects: []", "3: unknown key \"expects\" in a scenario"),
        ("expect: [noWriteLost]", "3: unknown expectation \"noWriteLost\""),
        ("expect: [noAcknowledgedWriteLost]", "3: nothing writes"),
        ("expect:\n- recovery: {load: web, within: 1s}", "4: unknown load \"web\"; add it under `load`"),
        ("expect:\n- recovery:\n  load: web", "5: \"load\" stands beside recovery"),
        ("load:\n- http: web", "4: invalid URL \"web\""),
        ("load:\n- http: http://web:99999/", "4: invalid URL"),
        ("load:\n- {http: http://web/, readBack: http://web/}", "4: the load writes the same each time"),
        ("load:\n- {http: http://web/, headers: {a b: c}}", "4: invalid header \"a b\""),
        ("load:\n- tcp: db", "4: invalid address"),
        ("load:\n- {tcp: 'db:1', from: leader}", "4: a load cannot come from leader"),
        ("load:\n- tcp: a:1\n- tcp: b:1", "5: two loads are named \"tcp\""),
        ("load:\n- {exec: cat /ready, pods: a=b}", "4: write the command as a list"),
        ("load:\n- tcp: a:1\n  rate: 0,5", "5: invalid rate \"0,5\"; use 0.001 to 200 a second"),
        ("load:\n- {tcp: 'a:1', rate: 0}", "4: invalid rate"),
        ("load:\n- {tcp: 'a:1', rate: nan}", "4: invalid rate"),
        ("load:\n- {tcp: 'a:1', rate: 0.01}", "4: at this rate no request may be answered within `settleTimeout`"),
        ("expect:\n- latency: {load: a, percentile: 0.99, atMost: 1s}", "4: invalid percentile \"0.99\"; use 1 to 100"),
        ("seed: 1.5", "3: invalid number \"1.5\""),
        ("namespaces: [../x]", "3: invalid name \"../x\""),
        ("---\nkind: Pod", "4: a second YAML document"),
        (
            "seed: 1\u{a0}0",
            "3: invalid number \"1\\u{a0}0\"; use a whole number from 0 to 18446744073709551615 (line 3 has a non-breaking",
        ),
        ("name:\u{a0}a\nseed: 1", "3: a non-breaking space follows the key"),
        ("name: [", "3: invalid YAML"),
    ] {
        assert_refused(&format!("topology: {{}}\nfaults: [wait: 1s]\n{rest}"), OWN, beginning);
    }
}

#[test]
fn a_fault_that_can_destroy_a_quorum_must_be_allowed() {
    let federation = "{hub: {members: 3}, clusters: [{name: eu}]}";
    for (topology, fault, is_fatal) in [
        ("{}", "{kill: leader-zone, for: 1s}", false),
        ("{zones: [a, b]}", "{kill: leader-zone, for: 1s}", true),
        ("{}", "{kill: zone-of/app=db, for: 1s}", false),
        ("{zones: [a, b]}", "{kill: zone-of/app=db, for: 1s}", true),
        ("{zones: [a, b]}", "{kill: zone/b, for: 1s}", false),
        ("{zones: [a, b]}", "{partition: zone/a, for: 1s}", false),
        ("{zones: [a, b], members: 4}", "{partition: zone/a, for: 1s}", true),
        ("{members: 1}", "{pause: leader, for: 1s}", true),
        ("{}", "{hangApply: leader, for: 1s}", false),
        ("{members: 1}", "{blockRuntime: leader, for: 1s}", true),
        ("{}", "parallel: [{dropInbound: leader, for: 1s}, {kill: follower, for: 1s}]", true),
        ("{}", "{fullDisk: all, for: 1s}", true),
        ("{}", "{slowDisk: all, by: 50ms, for: 1s}", false),
        ("{}", "sequence: [{kill: leader, for: 1s}, {kill: follower, for: 1s}]", false),
        ("{}", "parallel: [{kill: leader, for: 1s}, {partition: follower, for: 1s}]", true),
        ("{members: 5}", "parallel: [{kill: leader, for: 1s}, {partition: follower, for: 1s}]", false),
        ("{}", "parallel: [{kill: member/member-1, for: 1s}, {kill: zone/a, for: 1s}, {kill: node, for: 1s}]", false),
        ("{}", "{random: [{kill: node, for: 1s}, {stop: all, for: 1s}], count: 1}", true),
        (federation, "{kill: leader, for: 1s}", false),
        (federation, "{partition: cluster/eu, for: 1s}", false),
        (federation, "{kill: cluster/eu, for: 1s}", true),
    ] {
        let text = format!("topology: {topology}\nfaults:\n- {fault}\n");
        let refusal = checked(&text, OWN).err();
        assert_eq!(refusal.is_some(), is_fatal, "{text}{refusal:?}");
        assert!(refusal.is_none_or(|text| text.starts_with("3: ") && text.ends_with("set `allowQuorumLoss: true`")));
        checked(&format!("{text}allowQuorumLoss: true"), OWN).unwrap();
    }
}

#[test]
fn an_existing_cluster_gets_only_what_was_permitted() {
    for (text, beginning) in [
        ("faults: [kill: pod/a=b]", "1: name the namespaces"),
        ("faults: [kill: pod/a=b]\ntopology: {}", "2: an existing cluster has its own topology"),
        ("steps:\n- delete: pods", "2: this needs a cluster of the scenario's own"),
        ("steps: [wait: 1s]\noperator: {serviceAccount: a}", "2: this needs a cluster of the scenario's own"),
        ("faults: [kill: pod/a=b]\nmanifests: app.yaml", "2: nothing is installed"),
        ("namespaces: shop\nfaults: [{kill: leader, for: 1s}]", "2: the API cannot cause `kill leader for 1s`"),
        ("namespaces: shop\nfaults: [{pause: pod/a=b, for: 1s}]", "2: the API cannot cause"),
        ("namespaces: shop\nfaults: [{drain: zone/a, for: 1s}]", "2: `drain zone/a for 1s` affects the whole cluster"),
        ("namespaces: shop\nfaults: [moveLeader: follower]", "2: `moveLeader follower` affects the whole cluster"),
    ] {
        assert_refused(text, EXISTING, beginning);
    }
    let text = "namespaces: shop\nfaults: [moveLeader: follower, {drain: zone/a, for: 1s}]";
    checked(text, Mode::Existing { allow_cluster_faults: true }).unwrap();
}

#[test]
fn a_seed_repeats_its_plan_and_another_does_not() {
    let text =
        "topology: {}\nfaults:\n- count: 12\n  random: [{kill: node, for: 1s}, {pause: leader, for: 2s}, wait: 1s]";
    let steps = checked(text, OWN).unwrap().faults;
    let plans = [1, 1, 2].map(|seed| plan::draw(&steps, seed).unwrap());
    assert!(matches!(&plans[0][..], [Step::Sequence(drawn)] if drawn.len() == 12));
    assert_eq!(plans[0], plans[1]);
    assert_ne!(plan::outline(&plans[0]), plan::outline(&plans[2]));
    let nested = checked("topology: {}\nfaults: [{count: 1000, random: [{count: 1000, random: [wait: 1s]}]}]", OWN);
    assert!(plan::draw(&nested.unwrap().faults, 1).unwrap_err().message.contains("lower `count`"));
}

#[test]
fn machines_go_to_zones_in_turn_and_names_stay_as_typed() {
    let text = "topology:\n  zones: [no, 007, c]\n  roundTrip: 20 ms\n  roundTrips: [{between: [c, no], time: 80ms}]\n  nodes: 1\n\
                faults:\n- &first {kill: node, for: 1s}\n- {<<: *first, for: 2s}";
    let scenario = checked(text, OWN).unwrap();
    let topology = scenario.topology.unwrap().value;
    let zones: Vec<&str> = topology.machines.iter().map(|machine| machine.zone.as_str()).collect();
    assert_eq!(zones, ["no", "007", "c", "no"]);
    assert_eq!([1, 2, 3].map(|other| topology.round_trip(0, other)), [20, 80, 0].map(Duration::from_millis));
    let titles: Vec<String> = faults(&scenario.faults).iter().map(ToString::to_string).collect();
    assert_eq!(titles, ["kill node for 1s", "kill node for 2s"]);
}

#[test]
fn aliases_cannot_multiply_without_bound() {
    let levels = (1..10).map(|level| format!("- &a{level} [{}]", vec![format!("*a{}", level - 1); 10].join(", ")));
    let text = format!("faults:\n- &a0 x\n{}", levels.collect::<Vec<_>>().join("\n"));
    assert_refused(&text, OWN, "7: more than 50000 values");
}

#[test]
fn a_fault_must_have_something_to_act_on() {
    let drain = "topology: {nodes: 1}\nfaults:\n- {drain: zone/c, for: 1s}";
    assert_refused(drain, OWN, "3: `drain zone/c for 1s` has no node to drain");
    let transfer = "topology: {hub: {members: 3}, clusters: [{name: eu}]}\nfaults:\n- moveLeader: member/eu-member-1";
    assert_refused(transfer, OWN, "3: moveLeader moves the hub's leadership only");
    checked("topology: {}\nfaults:\n- {delay: all, by: 10ms, for: 1s}", OWN).unwrap();
}

#[test]
fn a_kustomization_is_refused() {
    for (file, text) in [("kustomization.yaml", "resources: [web.yaml]"), ("app.yaml", "kind: Kustomization")] {
        let error = crate::manifests::parse(Path::new(file), text).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{file}: kustomize is not applied")), "{error}");
    }
}

#[test]
fn numbers_are_read_as_people_type_them() {
    let text = "topology: {members: 3.0}\nseed: 1_000\nfaults: [{loss: leader, rate: 0.05%, for: 1.5m}]\n\
                load: [{tcp: 'a:1', rate: 0.5}, {name: b, tcp: 'a:1', rate: 15/min}, {name: c, tcp: 'a:1', rate: 1e2}]\n\
                expect:\n- latency: {load: b, percentile: 99.9, atMost: 1s}\n\
                - latency: {load: b, percentile: p95, atMost: 1s}\n- errorRate: {load: b, atMost: 0.001%}";
    let scenario = checked(text, OWN).unwrap();
    assert_eq!(scenario.seed, 1000);
    assert_eq!(scenario.load.iter().map(|load| load.interval().as_millis()).collect::<Vec<_>>(), [2000, 4000, 10]);
    assert_eq!(faults(&scenario.faults)[0].to_string(), "loss leader at 0.05% for 90s");
    assert_eq!(
        scenario.expect.iter().map(|at| at.value.to_string()).collect::<Vec<_>>(),
        ["b: p99.9 latency is at most 1s", "b: p95 latency is at most 1s", "b: at most 0.001% of requests fail"]
    );
}

#[test]
fn a_tilde_begins_a_path_in_a_home_directory() {
    let home = |user: &str| ["", "ann"].contains(&user).then(|| format!("/home/{user}x").into());
    let expand = |text: &str| path::as_text(text, quorate_env::home::expand_with(text.as_ref(), &home));
    let paths = ["~/a.tar", "~", "~ann/a", "~draft.yaml", "a/~/b"].map(|text| expand(text).unwrap());
    assert_eq!(paths, ["/home/x/a.tar", "/home/x", "/home/annx/a", "~draft.yaml", "a/~/b"]);
    let homeless = quorate_env::home::expand_with("~/a".as_ref(), &|_| None);
    assert!(path::as_text("~/a", homeless).unwrap_err().ends_with("write the whole path"));
    let text = "topology: {nodeFlags: [--a=~/a, --b=c~/d]}\nfaults: [wait: 1s]\nimages: ~/a\nmanifests: [~/a]";
    let scenario = checked(text, OWN).unwrap();
    let expanded = &scenario.images[0].value;
    assert!(expanded.starts_with('/') && *expanded == scenario.manifests[0].value, "{expanded}");
    assert_eq!(scenario.topology.unwrap().value.node_flags, [format!("--a={expanded}"), "--b=c~/d".to_owned()]);
}

#[test]
fn a_host_is_hit_by_its_name_and_with_its_zone_but_not_with_the_cluster() {
    let text = "topology:\n  hosts:\n  - {name: DB.example.com., image: db, port: 1, zone: b}\n  \
                - {name: pay, image: pay, port: 1}\nfaults: [{kill: host/db.example.com, for: 1s}]";
    let topology = checked(text, OWN).unwrap().topology.unwrap().value;
    let names = |target: target::Target| topology.names(&target.candidates(&topology).unwrap().concat()).join(" ");

    assert_eq!(names(target::Target::Host("pay".to_owned())), "pay");
    assert_eq!(names(target::Target::Zone("b".to_owned())), "member-2 node-2 db.example.com");
    assert!(names(target::Target::All).ends_with("node-3"));
    assert_refused(&text.replace("name: pay", "name: db.example.com"), OWN, "4: the name \"db.example.com\" is taken");
    assert_refused(&text.replace("name: pay", "name: http://pay"), OWN, "4: invalid DNS name");
    assert_refused(&text.replace("port: 1}", "port: 6443}"), OWN, "4: port 6443 is taken");
}
