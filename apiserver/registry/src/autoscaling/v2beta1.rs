//! `autoscaling/v2beta1`, whose metrics have the form that `v1` keeps in annotations.

use quorate_api::object::Object;

use super::super::strategy::Conversion;
use super::v1::forms::{CURRENT_METRICS, Form, METRICS};
use super::v1::infer_target_types;

pub(crate) static CONVERSION: Conversion = Conversion { to_storage: to_v2, from_storage: from_v2 };

const LISTS: [(&str, Form); 2] = [("/spec/metrics", METRICS), ("/status/currentMetrics", CURRENT_METRICS)];

fn to_v2(scaler: &mut Object) {
    for (pointer, form) in LISTS {
        if let Some(metrics) = scaler.get_mut(pointer) {
            *metrics = form.read(metrics);
        }
    }
    if let Some(spec) = scaler.get_mut("/spec") {
        infer_target_types(spec);
    }
}

fn from_v2(scaler: &mut Object) {
    for (pointer, form) in LISTS {
        let Some(metrics) = scaler.get_mut(pointer) else { continue };
        let Some(text) = form.write(Some(metrics)) else { continue };
        match serde_json::from_str(&text) {
            Ok(converted) => *metrics = converted,
            Err(error) => tracing::error!(%error, "converted metrics are not JSON"),
        }
    }
}
