//! What a definition demands of the values of its objects.

use std::sync::Arc;

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use super::Custom;
use crate::call::Call;

#[derive(Debug)]
pub(crate) struct Checks;

impl Checks {
    pub(super) fn compile(_custom: &Custom) -> Self {
        Self
    }
}

pub(crate) async fn validate(
    _custom: &Arc<Custom>,
    _call: &Call,
    _new: &Object,
    _old: Option<&Object>,
    _only_status: bool,
) -> Vec<FieldError> {
    Vec::new()
}
