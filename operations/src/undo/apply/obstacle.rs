//! Recognises the refusals that pass by themselves. The API gives them no reason code, so the text decides.

use quorate_reflector::client::Error;

const WEBHOOKS: [&str; 2] = ["failed calling webhook ", "conversion webhook for "];
const UNCOUNTED_QUOTA: &str = "status unknown for quota: ";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// Such as `webhook "admit.example.com"`.
    pub(super) name: String,
    /// The name and namespace of a webhook's Service.
    pub(super) service: Option<(String, String)>,
}

impl Obstacle {
    pub(super) fn of(error: &Error) -> Option<Self> {
        let after = |marker: &str| error.message().split_once(marker).map(|(_, rest)| rest);
        if let Some(rest) = after(UNCOUNTED_QUOTA) {
            return Some(Self { name: format!("quota {}", rest.split(',').next()?), service: None });
        }

        // A webhook that has answered with a denial will do so again.
        let rest = WEBHOOKS.into_iter().find_map(after).filter(|_| error.is_transient())?;
        let host = after("\"https://").and_then(|url| url.split_once(".svc:")?.0.split_once('.'));
        Some(Self {
            name: format!("webhook {}", rest.split(':').next()?.trim_end_matches(" failed")),
            service: host.map(|(name, namespace)| (name.to_owned(), namespace.to_owned())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_webhook_that_did_not_answer_is_waited_for() {
        let call = r#"Post "https://admit.edge.svc:443/?timeout=10s": no endpoints available"#;
        let admission =
            format!(r#"Internal error occurred: failed calling webhook "a.b": failed to call webhook: {call}"#);
        let conversion = format!("conversion webhook for a.b/v1, Kind=C failed: {call}");
        let own = |name: &str| {
            Some(Obstacle { name: name.to_owned(), service: Some(("admit".to_owned(), "edge".to_owned())) })
        };

        assert_eq!(Obstacle::of(&Error::status(500, &admission)), own(r#"webhook "a.b""#));
        assert_eq!(Obstacle::of(&Error::status(500, conversion)), own("webhook a.b/v1, Kind=C"));
        assert_eq!(Obstacle::of(&Error::status(400, admission)), None);
        assert_eq!(Obstacle::of(&Error::status(500, "the store is closing")), None);
    }
}
