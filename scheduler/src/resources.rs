//! What scoring assumes of containers that request nothing.

use quorate_api::requests::{AmountError, CPU, MEMORY, Resources, pod_requests_assuming, requests_as_a_whole};
use serde_json::{Map, Value};

/// Upstream's `DefaultMilliCPURequest`.
pub(crate) const ASSUMED_MILLI_CPU: i64 = 100;
/// Upstream's `DefaultMemoryRequest`, 200 MiB.
pub(crate) const ASSUMED_MEMORY: i64 = 200 << 20;

/// What a pod that requests `requests` counts with in scoring. Where it requests something as a whole, only what it does
/// not request at all is assumed of its containers.
pub(crate) fn pod_assumed_requests(pod: &Map<String, Value>, requests: &Resources) -> Result<Resources, AmountError> {
    let whole = requests_as_a_whole(pod);
    let assumed = [(CPU, ASSUMED_MILLI_CPU), (MEMORY, ASSUMED_MEMORY)];
    let assumed = assumed.into_iter().filter(|(name, _)| !whole || requests.get(name) == 0);
    pod_requests_assuming(pod, &assumed.map(|(name, amount)| (name.to_owned(), amount)).collect())
}

#[cfg(test)]
mod tests {
    use quorate_api::requests::pod_requests;
    use serde_json::json;

    use super::*;

    #[test]
    fn something_is_assumed_of_silent_containers() {
        let busy = json!({"resources": {"requests": {"cpu": "1"}}});
        for (spec, cpu, memory) in [
            (json!({"containers": [{}, busy]}), 1100, 2 * ASSUMED_MEMORY),
            (json!({"containers": [{}, busy], "resources": {"requests": {"cpu": "2"}}}), 2000, 2 * ASSUMED_MEMORY),
            (json!({"containers": [{}], "resources": {"requests": {"cpu": "2", "memory": "1"}}}), 2000, 1),
        ] {
            let pod = json!({"spec": spec});
            let pod = pod.as_object().unwrap();
            let assumed = pod_assumed_requests(pod, &pod_requests(pod).unwrap()).unwrap();
            assert_eq!((assumed.get(CPU), assumed.get(MEMORY)), (cpu, memory), "{pod:?}");
        }
    }
}
