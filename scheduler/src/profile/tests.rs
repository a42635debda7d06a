use serde_json::json;

use super::*;

pub(crate) fn config(profiles: &Value) -> Value {
    json!({"apiVersion": API_VERSION, "kind": "KubeSchedulerConfiguration", "profiles": profiles})
}

fn strategy(strategy: &Value) -> Value {
    json!([{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": strategy}}]}])
}

#[test]
fn profiles_override_the_defaults() {
    assert_eq!(read(&config(&Value::Null)).unwrap(), [Profile::default()]);
    let mut pack = strategy(&json!({"type": "MostAllocated", "resources": [{"name": "example.com/gpu", "weight": 5}]}));
    pack[0]["schedulerName"] = json!("pack");
    pack[0]["percentageOfNodesToScore"] = json!(100);
    pack[0]["plugins"] =
        json!({"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit", "weight": 3}]}});
    let mut both = config(&json!([{"schedulerName": "default-scheduler"}, pack[0]]));
    both["percentageOfNodesToScore"] = json!(20);
    let fit = Fit { packs: true, resources: vec![("example.com/gpu".to_owned(), 5)] };
    let pack = Profile { name: "pack".to_owned(), weights: [0, 0, 0, 0, 3, 0, 0, 0], fit, percentage: Some(100) };
    assert_eq!(read(&both).unwrap(), [Profile { percentage: Some(20), ..Profile::default() }, pack]);
}

#[test]
fn what_would_not_be_followed_is_refused_with_its_path() {
    let twice = json!({"name": "ImageLocality"});
    for (profiles, refused) in [
        (json!({}), "profiles: expected a list, found {}"),
        (json!(["pack"]), "profiles[0]: expected a mapping"),
        (json!([{}, {}]), "profiles[0].schedulerName: expected a name, found nothing"),
        (json!([{"schedulerName": "a"}, {"schedulerName": "a"}]), "profiles[1].schedulerName: \"a\" names two"),
        (json!([{"schedulerName": "a b"}]), "profiles[0].schedulerName: \"a b\": name part must"),
        (json!([{"percentageOfNodesToScore": 101}]), "percentageOfNodesToScore: expected a whole number from 0 to 100"),
        (json!([{"plugins": {"filter": {}}}]), "profiles[0].plugins.filter: not supported; remove it (supported here"),
        (json!([{"plugins": {"score": {"enabled": [{"name": "Mine"}]}}}]), "enabled[0].name: expected TaintToleration"),
        (json!([{"plugins": {"score": {"enabled": [twice, twice]}}}]), "enabled[1].name: \"ImageLocality\" is listed"),
        (json!([{"pluginConfig": [{"name": "NodeAffinity"}]}]), "pluginConfig[0].name: expected NodeResourcesFit"),
        (strategy(&json!({"type": "RequestedToCapacityRatio"})), "type: expected LeastAllocated or MostAllocated"),
    ] {
        let error = read(&config(&profiles)).unwrap_err().to_string();
        assert!(error.contains(refused), "{error}");
    }
    assert!(read(&json!({"extenders": []})).unwrap_err().to_string().starts_with("extenders: not supported"));
    assert!(read(&Value::Null).unwrap_err().to_string().starts_with("apiVersion: expected kubescheduler"));
}
