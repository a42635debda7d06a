use std::collections::BTreeMap;

use jiff::Timestamp;

use super::Annotations;
use super::holdings::{Holding, RollCall};
use super::node::{self, Deletion, Outcome, Request, Task, TrashEntry};
use super::volume::{self, Spec, VolumeId};

#[test]
fn stored_annotations_are_read() {
    let golden: BTreeMap<String, Annotations> =
        node::decode(include_str!("../../../golden/volume-annotations.json")).unwrap();
    let time = Timestamp::UNIX_EPOCH;
    let claim = || "shop/db".to_owned();

    let task = Task::Provide(Spec::new(&golden["volume"], claim(), Some(time)));
    assert_eq!(Request::of(&golden["node"], "v"), Some(Request { task, outcome: Some(Outcome::Restored) }));

    let task = Task::Retire { claim: claim(), generation: 7 };
    let outcome = Some(Outcome::Failed("busy".to_owned()));
    assert_eq!(Request::of(&golden["node"], "moved"), Some(Request { task, outcome }));
    assert_eq!(volume::former_nodes(&golden["volume"]), ["a", "b"].into());

    let deletion = Deletion { claim: claim(), generation: 7, keep_seconds: 60, error: Some("busy".to_owned()) };
    assert_eq!(node::decode(&golden["node"]["delete.volumes.quorate.io/v"]), Some(deletion));

    let entry = TrashEntry { claim: claim(), since: time, expires: Some(time), bytes: 4096 };
    assert_eq!(node::trash(&golden["node"]), [(VolumeId::of("v", &golden["volume"]), entry)].into());

    assert_eq!(volume::newer_generation(&golden["volume"]), Some(9));
    assert_eq!(Holding::of(&golden["node"], "v"), Some(Holding { generation: 5, has_data: true }));
    assert_eq!(Holding::newest(&golden["node"], "v"), Some(Holding { generation: 7, has_data: true }));
    assert_eq!(Holding::newest(&golden["node"], "moved"), Some(Holding { generation: 9, has_data: false }));
    assert_eq!(RollCall::of(&golden["node"]), Some(RollCall { cluster: "1f", is_waiting: true }));
}
