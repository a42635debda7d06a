//! The declared rules of the resource group. Fields that are dropped by `gated` have none.

use super::limits;
use crate::declared::Check::{
    self, Each, Has, Immutable, Is, Keyed, Keys, MaxBytes, MaxItems, OneOf, Required, Set, Unmodified, Values,
};
use crate::declared::formats::{
    extended_resource, full_attribute, long_name, one_attribute_value, pool_name, short_name, uuid,
};
use crate::declared::{DRIVER, Fields, LONG_NAME};
use crate::selectors::label_name;

pub(super) const DEVICE_TAINT_RULE_RULES: Fields = &[("spec", &[Has(&[("taint", &[Has(TAINT)])])])];
pub(super) const DEVICE_CLASS_RULES: Fields = &[("metadata", LONG_NAME), ("spec", &[Has(DEVICE_CLASS)])];
pub(super) const RESOURCE_CLAIM_RULES: Fields = &[("spec", &[Immutable, CLAIM]), ("status", &[Has(CLAIM_STATUS)])];
pub(super) const RESOURCE_CLAIM_TEMPLATE_RULES: Fields = &[("spec", &[Has(&[("spec", &[CLAIM])])])];
pub(super) const RESOURCE_SLICE_RULES: Fields = &[("spec", &[Has(SLICE)])];

const EFFECT: Check = OneOf(&["NoExecute", "NoSchedule", "None"]);
const TAINT: Fields = &[("effect", &[Required, EFFECT])];
const TOLERATIONS: &[Check] = &[Each(&[
    ("key", &[Is(label_name)]),
    ("operator", &[Required, OneOf(&["Equal", "Exists"])]),
    ("effect", &[EFFECT]),
])];
const OPAQUE: &[Check] = &[Has(&[("driver", DRIVER)])];
const SELECTORS: &[Check] = &[MaxItems(limits::SELECTORS)];
const MODE: &[Check] = &[OneOf(&["All", "ExactCount"])];
const REQUEST_NAMES: &[Check] = &[MaxItems(limits::REQUESTS), Set];
const BINDING_CONDITIONS: &[Check] = &[MaxItems(limits::BINDING_CONDITIONS)];
const COUNTERS: &[Check] = &[Required, Keys(short_name)];

const DEVICE_CLASS: Fields = &[
    ("selectors", SELECTORS),
    ("config", &[MaxItems(limits::CONFIGS), Each(&[("opaque", OPAQUE)])]),
    ("extendedResourceName", &[Is(extended_resource)]),
];

const CLAIM: Check = Has(&[("devices", &[Has(DEVICE_CLAIM)])]);
const DEVICE_CLAIM: Fields = &[
    ("requests", &[MaxItems(limits::REQUESTS), Keyed("resourcev1.DeviceRequest", &["name"], REQUEST)]),
    ("constraints", &[MaxItems(limits::CONSTRAINTS), Each(CONSTRAINT)]),
    ("config", &[MaxItems(limits::CONFIGS), Each(&[("requests", REQUEST_NAMES), ("opaque", OPAQUE)])]),
];
const REQUEST: Fields = &[
    ("exactly", &[Has(&[("selectors", SELECTORS), ("allocationMode", MODE), ("tolerations", TOLERATIONS)])]),
    ("firstAvailable", &[MaxItems(limits::SUBREQUESTS), Keyed("resourcev1.DeviceSubRequest", &["name"], SUBREQUEST)]),
];
const SUBREQUEST: Fields = &[
    ("deviceClassName", &[Required, Is(long_name)]),
    ("selectors", SELECTORS),
    ("allocationMode", MODE),
    ("tolerations", TOLERATIONS),
];
const CONSTRAINT: Fields = &[
    ("requests", REQUEST_NAMES),
    ("matchAttribute", &[Is(full_attribute)]),
    ("distinctAttribute", &[Is(full_attribute)]),
];

const CLAIM_STATUS: Fields = &[
    ("allocation", &[Unmodified, Has(&[("devices", &[Has(ALLOCATION)])])]),
    ("reservedFor", &[MaxItems(limits::CONSUMERS), Keyed("resourcev1.ResourceClaimConsumerReference", &["uid"], &[])]),
    ("devices", &[Keyed("resourcev1.AllocatedDeviceStatus", &["driver", "pool", "device", "shareID"], DEVICE_STATUS)]),
];
const ALLOCATION: Fields = &[
    ("results", &[MaxItems(limits::REQUESTS), Each(RESULT)]),
    ("config", &[MaxItems(limits::ALLOCATED_CONFIGS), Each(ALLOCATED_CONFIG)]),
];
const ALLOCATED_CONFIG: Fields =
    &[("source", &[Required, OneOf(&["FromClaim", "FromClass"])]), ("requests", REQUEST_NAMES), ("opaque", OPAQUE)];
const RESULT: Fields = &[
    ("driver", DRIVER),
    ("pool", &[Required, Is(pool_name)]),
    ("tolerations", TOLERATIONS),
    ("bindingConditions", BINDING_CONDITIONS),
    ("bindingFailureConditions", BINDING_CONDITIONS),
    ("shareID", &[Is(uuid)]),
];
const DEVICE_STATUS: Fields = &[("shareID", &[Is(uuid)]), ("networkData", &[Has(NETWORK_DATA)])];
const NETWORK_DATA: Fields = &[
    ("interfaceName", &[MaxBytes(256)]),
    ("ips", &[MaxItems(limits::IPS), Set]),
    ("hardwareAddress", &[MaxBytes(128)]),
];

const SLICE: Fields = &[
    ("devices", &[Each(DEVICE)]),
    ("sharedCounters", &[MaxItems(limits::COUNTER_SETS), Keyed("resourcev1.CounterSet", &["name"], COUNTER_SET)]),
];
const COUNTER_SET: Fields = &[("name", &[Required, Is(short_name)]), ("counters", COUNTERS)];
const CONSUMPTION: Fields = &[("counterSet", &[Required, Is(short_name)]), ("counters", COUNTERS)];
const DEVICE: Fields = &[
    ("attributes", &[Values(one_attribute_value)]),
    (
        "consumesCounters",
        &[MaxItems(limits::CONSUMPTIONS), Keyed("resourcev1.DeviceCounterConsumption", &["counterSet"], CONSUMPTION)],
    ),
    ("taints", &[Each(TAINT)]),
    ("bindingConditions", BINDING_CONDITIONS),
    ("bindingFailureConditions", BINDING_CONDITIONS),
];
