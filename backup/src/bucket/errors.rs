//! Turns an S3 server's refusal into its cause and the next step.

use anyhow::anyhow;

use crate::Damaged;

const MAX_CODE_CHARS: usize = 64;
const MAX_MESSAGE_CHARS: usize = 300;
/// A word with so many letters and digits in a row may be a credential.
const SECRET_CHARS: usize = 20;
/// The messages of these codes may repeat a credential of any length.
const CREDENTIAL_CODES: [&str; 5] = ["AccessKey", "Signature", "Token", "Authorization", "Credential"];
const ELSEWHERE: &str = "the bucket is elsewhere; check --s3-region, --s3-endpoint and --s3-addressing";

/// Parts of an error code or a status, and the advice. The first match counts.
const ADVICE: [(&[&str], &str); 10] = [
    (&["NoSuchBucket", "404"], "the bucket does not exist; create it, or correct the URL"),
    (
        &["Quota", "StorageFull", "InsufficientStorage", "507"],
        "the bucket is full; raise its quota, or lower --backup-keep",
    ),
    (&["TimeTooSkewed"], "the server refuses this machine's time; set the clock"),
    (&["AuthorizationHeaderMalformed", "Redirect", "301", "307"], ELSEWHERE),
    (
        &["PathStyle", "SecondLevelDomain", "VirtualHost"],
        "the server refuses path-style URLs; pass --s3-addressing virtual",
    ),
    (
        &["InvalidObjectState"],
        "an object is in an archive storage class; retrieve it, and exempt the prefix from the bucket's lifecycle rules",
    ),
    (&["KMS"], "the server cannot use its encryption key; check --s3-sse-kms-key-id and that key's policy"),
    (&["AccessKey", "Signature", "Token", "401"], "the bucket refuses the credentials; check or renew them"),
    (
        &["AccessDenied", "403"],
        "the bucket refuses the credentials or the request; allow listing, reading, writing and deleting objects, and \
         pass --s3-sse if its policy demands encryption",
    ),
    (&["Invalid", "Missing", "NotImplemented", "400"], "the bucket's server rejects the request"),
];

#[derive(Debug, thiserror::Error)]
#[error("the bucket is in the region {0}; pass --s3-region {0}")]
pub(super) struct WrongRegion(pub(super) String);

pub(super) fn explain(error: object_store::Error) -> anyhow::Error {
    if let Some(text) = refusal(&error.to_string()) {
        return anyhow!(text);
    }

    explain_failure(error)
}

pub(super) fn explain_answer(status: http::StatusCode, body: &str) -> String {
    refusal(&format!("status code: {status}: {body}")).unwrap_or_default()
}

/// For a request that got no answer.
pub(super) fn explain_failure(error: impl std::error::Error + Send + Sync + 'static) -> anyhow::Error {
    match anyhow::Error::new(error).root_cause() {
        cause if cause.is::<WrongRegion>() => anyhow!("{cause}"),
        // The TLS library has no words for this case, which is that of most self-signed certificates.
        cause if cause.to_string().contains("CaUsedAsEndEntity") => {
            anyhow!(
                "the bucket's server has a certificate that is not trusted; if it is self-signed, name it in --s3-ca-file"
            )
        }
        cause if cause.to_string().contains("invalid peer certificate") => {
            anyhow!("the bucket's server has an {cause}; check --s3-ca-file and the name in --s3-endpoint")
        }
        cause => anyhow!("a request to the bucket failed: {cause}; check --s3-endpoint and the network"),
    }
}

pub(super) fn explain_read(name: &str, error: object_store::Error) -> anyhow::Error {
    let is_missing =
        matches!(error, object_store::Error::NotFound { .. }) && !error.to_string().contains("NoSuchBucket");
    if is_missing { Damaged(format!("{name} is missing")).into() } else { explain(error) }
}

/// Whether an upload was refused as by a bucket with Object Lock.
pub(super) fn demands_checksum(error: &object_store::Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    text.split_once("<code>").is_some_and(|(_, answer)| answer.contains("checksum") || answer.contains("md5"))
}

/// None if the server has not answered.
fn refusal(text: &str) -> Option<String> {
    let between = |start: &str, end: char| text.split_once(start)?.1.split(end).next();
    let Some(code) = between("<Code>", '<').or_else(|| between("status code: ", ':')) else {
        return text.contains("redirect").then(|| ELSEWHERE.to_owned());
    };
    let code: String = code.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' ').take(MAX_CODE_CHARS).collect();

    let has = |parts: &[&str]| parts.iter().any(|part| code.contains(part));
    let advice = ADVICE.iter().find(|(parts, _)| has(parts));
    let advice = advice.map_or("the bucket's server fails; see its log", |(_, advice)| advice);

    Some(match between("<Message>", '<').filter(|message| !message.is_empty() && !has(&CREDENTIAL_CODES)) {
        Some(message) => format!("{advice} ({code}: {})", redact(message)),
        None => format!("{advice} ({code})"),
    })
}

fn redact(message: &str) -> String {
    let is_secret = |word: &str| word.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| run.len() >= SECRET_CHARS);
    let words: Vec<&str> = message.split_whitespace().map(|word| if is_secret(word) { "***" } else { word }).collect();

    words.join(" ").chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(code: &str, message: &str) -> String {
        refusal(&format!("status code: 400: <Error><Code>{code}</Code><Message>{message}</Message></Error>")).unwrap()
    }

    #[test]
    fn the_message_is_kept_without_credentials() {
        assert_eq!(
            explained("InvalidRequest", "key 'AKIA0123456789ABCDEF'\n is \u{1b}odd"),
            "the bucket's server rejects the request (InvalidRequest: key *** is odd)"
        );
        assert!(explained("InvalidAccessKeyId", "no key short").ends_with("(InvalidAccessKeyId)"));
    }

    #[test]
    fn the_advice_names_the_setting() {
        assert!(explained("InvalidObjectState", "").contains("lifecycle rules"));
        assert!(explained("SecondLevelDomainForbidden", "").contains("--s3-addressing virtual"));
        assert!(explained("AccessDenied", "").contains("--s3-sse"));
        assert_eq!(refusal("connection refused"), None);
    }
}
