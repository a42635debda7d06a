pub(crate) struct E;
impl E {
    pub(crate) fn authorizer(self) -> Self {
        self
    }
}
pub(crate) fn environment() -> E {
    E
}
pub(crate) fn bindings(_: &super::shown::Shown<'_>, _: Option<()>) -> E {
    E
}
#[derive(Debug)]
pub(crate) struct Conditions(bool);
impl Conditions {
    pub(crate) fn compile(v: &serde_json::Value, _: &E) -> Self {
        Self(v.is_null())
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.0
    }
    pub(crate) async fn hold(&self, _: &super::AdmissionRequest<'_>, _: &mut E) -> Result<bool, String> {
        Err("conditions cannot be evaluated".into())
    }
}
