//! Small patches that would go over a large value again and again.

use serde_json::{Value, json};

use crate::patch::{PatchError, json_patch, strategic};
use crate::schema;

#[test]
fn a_json_patch_moves_a_large_value_only_so_often() {
    let current = json!({"a": "x".repeat(1 << 20), "b": {}});
    let there_and_back =
        [json!({"op": "move", "from": "/a", "path": "/b/a"}), json!({"op": "move", "from": "/b/a", "path": "/a"})];
    let moves = |count| there_and_back.iter().cycle().take(count).cloned().collect::<Value>();
    assert_eq!(json_patch::apply(&current, &moves(4)).as_ref(), Ok(&current));
    assert_eq!(json_patch::apply(&current, &moves(40)), Err(PatchError::TooCostly));
}

#[test]
fn a_json_patch_inserts_into_a_long_list_only_so_often() {
    let current = json!(vec![0; 100_000]);
    let adds = |path| json!(vec![json!({"op": "add", "path": path, "value": 0}); 5_000]);
    assert_eq!(json_patch::apply(&current, &adds("/-")), Ok(json!(vec![0; 105_000])));
    assert_eq!(json_patch::apply(&current, &adds("/99999")), Err(PatchError::TooCostly));
}

#[test]
fn a_strategic_patch_merges_into_a_large_element_only_so_often() {
    let spec = schema::named("io.k8s.api.core.v1.PodSpec").unwrap();
    let current = json!({"containers": [{"name": "a", "env": [{"name": "x".repeat(1 << 20)}]}]});
    let repeats = |count| json!({"containers": vec![json!({"name": "a"}); count]});
    assert_eq!(strategic::apply(&current, &repeats(4), spec).as_ref(), Ok(&current));
    assert_eq!(strategic::apply(&current, &repeats(40), spec), Err(PatchError::TooCostly));
}
