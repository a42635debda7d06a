//! The extended resources of a simulated node.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::pod_spec::resources::is_extended;

/// Written as `example.com/gpu=8,example.com/nic=2`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SimulatedDevices(BTreeMap<String, u32>);

impl SimulatedDevices {
    pub(crate) fn counts(&self) -> &BTreeMap<String, u32> {
        &self.0
    }
}

impl FromStr for SimulatedDevices {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut devices = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, count) = part
                .split_once('=')
                .map(|(name, count)| (name.trim(), count.trim()))
                .ok_or_else(|| format!("expected RESOURCE=COUNT, such as example.com/gpu=8, not {part:?}"))?;
            if !is_extended(name) {
                return Err(format!("{name:?} is not the name of an extended resource, such as example.com/gpu"));
            }
            let count = count.parse().map_err(|_invalid| format!("{name}: invalid count {count:?} (example: 8)"))?;
            if devices.insert(name.to_owned(), count).is_some() {
                return Err(format!("{name} is given twice"));
            }
        }
        Ok(Self(devices))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_counts_of_extended_resources_are_accepted() {
        let parsed: SimulatedDevices = "a.io/gpu=8, a.io/nic = 0,".parse().unwrap();
        assert_eq!(parsed.0, [("a.io/gpu".to_owned(), 8), ("a.io/nic".to_owned(), 0)].into());
        for wrong in
            ["gpu=1", "kubernetes.io/gpu=1", "requests.a.io/gpu=1", "a.io/gpu", "a.io/gpu=-1", "a.io/g=1,a.io/g=2"]
        {
            assert!(wrong.parse::<SimulatedDevices>().is_err(), "{wrong}");
        }
    }
}
