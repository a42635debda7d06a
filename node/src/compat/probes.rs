//! Probes without the text of a warning.

use crate::probes::check::{Check, Verdict};
use crate::probes::http::{Answer, GetError, Request, fetch};

/// Follows redirects on the same host. A redirect to another host is itself the answer.
#[deprecated(note = "it drops the body of a redirect that was not followed")]
pub async fn get(request: &Request) -> Result<Answer, GetError> {
    Ok(fetch(request).await?.0)
}

impl Check {
    #[deprecated(note = "it drops the warning about a redirect that was not followed")]
    pub async fn run(&self) -> Verdict {
        self.perform().await.0
    }
}
