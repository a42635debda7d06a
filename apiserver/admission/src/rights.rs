//! Validation that a pure strategy cannot do, because it asks who writes, what else is stored, or what time it is.
//! Unlike a plugin's refusal, its findings are field errors, answered together with the strategy's.

mod claims;
mod parameters;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_registry::certificates::pod_request;
use quorate_apiserver_registry::display::text_at;

use super::{Admission, AdmissionRequest, configuration, signers};

impl Admission {
    /// Adds to the `errors` of a write. `verb` is the request's, as the authorizer saw it.
    pub async fn validate_fields(
        &self,
        request: &AdmissionRequest<'_>,
        verb: &str,
        new: &Object,
        errors: &mut Vec<FieldError>,
    ) -> Result<(), Status> {
        configuration::validate(request, new, errors).await?;

        let resource = request.resource();
        // Boxed, so that the writes of all other kinds do not carry their state.
        let found = match (resource.group.as_str(), resource.plural.as_str(), request.subresource) {
            ("resource.k8s.io", "resourceclaims" | "resourceclaimtemplates", _) => {
                Box::pin(claims::validate(self, request, verb, new)).await?
            }
            ("admissionregistration.k8s.io", _, "") if errors.is_empty() => {
                Box::pin(parameters::validate(self, request, new)).await?.into_iter().collect()
            }
            ("certificates.k8s.io", "podcertificaterequests", "status") if errors.is_empty() => {
                Box::pin(self.pod_certificate(request, new)).await
            }
            _ => return Ok(()),
        };
        errors.splice(..0, found);
        Ok(())
    }

    async fn pod_certificate(&self, request: &AdmissionRequest<'_>, new: &Object) -> Vec<FieldError> {
        let Some(old) = request.old.filter(|old| old.get("/status") != new.get("/status")) else { return Vec::new() };
        let mut errors = pod_request::validate_status(new, old, self.env.clock.wall());
        let (who, signer) = (request.identity, text_at(old, "/spec/signerName"));
        if errors.is_empty() && !signers::may(&self.authorizer, who, "sign", signer).await {
            let detail = format!("User {} is not permitted to \"sign\" for signer {}", quote(&who.user), quote(signer));
            errors.push(FieldError::forbidden(&FieldPath::new("spec.signerName"), detail));
        }
        errors
    }
}
