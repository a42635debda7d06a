//! Replaces what looks like a credential in logs and messages, for the support bundle.
//!
//! A credential is recognised by its own shape, or by the name in front of it. The text may be quoted as JSON, even
//! twice. When in doubt a word is replaced: a lost word costs less than a leaked password.

use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};

/// How the name of a field, header, variable or flag ends if its value is secret.
const NAME: &str = concat!(
    r"(?:(?i:pass(?:word|wd|phrase|code)|pwd|(?:\b|_|require|store|key)pass|token|secret|signature|credentials?",
    r"|(?:\b|_)(?:sig|psk|pw|auth)|session[_-]?id|dockerconfigjson",
    r"|(?:api|app|access|account|auth|client|encryption|licen[sc]e|master|private|secret|shared|signing|tls)[_. -]?key",
    r")|_KEY)(?i:[_-]?(?:data|base|base64|b64|hash|value|\d+))?",
);
const ASSIGN: &str = r#"\\*["']?\]?[ \t]*(?:=>|:=|[:=])(?:[ \t]|\\t)*\[?"#;
/// In double quotes, in escaped double quotes, in single quotes, or up to the next space.
const VALUE: &str = concat!(
    r#"(?:"((?:[^"\\\n]|\\.)*)"|\\"((?:[^"\\\n]|\\\\\\"|\\[^"\n])*)\\"|\\+"([^\n]*?)\\+"|b?'([^'\n]*)'"#,
    r#"|(?:\\*")?([^\s"\\:](?:[^\s"\\]|\\[^\s"n])*))"#,
);

/// Whatever a group captures is replaced. An alternative without a group exempts its text from that pattern.
const PATTERNS: [&str; 15] = [
    r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(.*?(?:-----END [A-Z ]*-----|\z))",
    // A log that begins within a key.
    r"\A([A-Za-z0-9+/=\s]+)-----END [A-Z ]*PRIVATE KEY",
    // PEM in base64, a JWT, and a bootstrap token.
    r"(LS0tLS1CRUdJTi[\w+/=]+)|(eyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*|eyJ[\w+/=-]{40,})",
    r"(?:\b|\\n)[a-z0-9]{6}\.([a-z0-9]{16}\b[.a-f0-9]*)",
    // Tokens whose prefix names their issuer.
    r"(?:\b|\\n)((?:gh[oprsu]_|github_pat_|glpat-|xox[a-z]-|[rs]k_live_|sk-|hv[bs]\.|AIza|A[KS]IA)[\w-]{16,})",
    r"(?:hooks\.slack\.com/services|/api/webhooks)/([\w/-]+)",
    // The user part of a URL, and of a data source name of Go's MySQL driver.
    r#"://([^\s"/]+)@|://([^\s"/:\[]*:\d*[^\s"/\d][^\s"]*)@|\w:([^\s"]+)@(?:tcp|unix)\("#,
    r"(?i)(?:bearer|basic) +([\w.~+/=-]{8,})",
    r#"(?i)(?:authorization|cookie)<ASSIGN>(?:\\*["'])?(?:(?:bearer|basic) +([^\s"'\\]+)|([^:"\\\n][^"\\\n]*))"#,
    // The target of a log line is no assignment. In a query, a value ends at `&`.
    r#"::\w+: |[?&](?:key|[\w.-]*<NAME>)=([^\s"\\&]+)|<NAME><ASSIGN><VALUE>"#,
    // A flag on a command line or in a list of arguments.
    r#"(?:^|[\s"'\[])--?[\w.-]*<NAME>(?: +|\\*["'], ?)<VALUE>"#,
    // A container's environment variable, and XML.
    r#"<NAME>(?:[\s,"'\\]|\\n)+[Vv]alue<ASSIGN><VALUE>|<NAME>>([^<\n]+)</"#,
    // SQL, and `.netrc`.
    r#"(?i:identified by|with password|login \S+ password) +<VALUE>|(?i:password) +\\*["']([^"'\\\n]+)"#,
    r"(?:(?:mysql|mariadb|mongo|sshpass|login)[^\n]*? -p ?|redis-cli[^\n]*? -a )<VALUE>",
    r#" (?:-u ?|--(?:proxy-)?user[ =])[^\s:]*:([^\s"]+)"#,
];

/// A value may end in the name of the next one, as in `bad token: password: x`. So its end is searched again.
const OVERLAP_BYTES: usize = 64;

#[derive(Debug)]
pub struct Redactor {
    patterns: Vec<Regex>,
}

impl Redactor {
    pub fn new() -> anyhow::Result<Self> {
        let compile = |pattern: &str| {
            let pattern = pattern.replace("<NAME>", NAME).replace("<ASSIGN>", ASSIGN).replace("<VALUE>", VALUE);
            RegexBuilder::new(&pattern).unicode(false).build()
        };
        Ok(Self { patterns: PATTERNS.into_iter().map(compile).collect::<Result<_, _>>()? })
    }

    pub fn redact(&self, text: &str) -> String {
        let text = text.as_bytes();
        let mut secrets: Vec<Range<usize>> = self.patterns.iter().flat_map(|pattern| find(pattern, text)).collect();
        secrets.sort_by_key(|secret| secret.start);

        let mut redacted = Vec::with_capacity(text.len());
        let mut position = 0;
        for secret in secrets {
            if secret.start >= position {
                redacted.extend(&text[position..secret.start]);
                redacted.extend(b"[redacted]");
            }
            position = position.max(secret.end);
        }
        redacted.extend(&text[position..]);

        String::from_utf8_lossy(&redacted).into_owned()
    }
}

fn find(pattern: &Regex, text: &[u8]) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    let mut position = 0;

    while let Some(captures) = pattern.captures_at(text, position) {
        let whole = captures.get_match();
        position = whole.end();

        if let Some(secret) = captures.iter().skip(1).flatten().find(|group| !group.is_empty()) {
            position = secret.end().saturating_sub(OVERLAP_BYTES).max(secret.start()).max(whole.start() + 1);
            secrets.push(secret.range());
        }
    }
    secrets
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The secrets are between `«` and `»`.
    const CASES: &str = r#"
join with abcdef.«0123456789abcdef.00ff.11ee» failed
--token «abcdef.0123456789abcdef.00ff.11ee» failed
Authorization: Bearer «eyJhbGciOiJ.eyJzdWIiOiJ.c2ln» ok
Authorization: «Token hunter2»
Cookie: «a=hunter2; b=hunter3»
pull https://«ann:hunter2»@registry.example/a
redis://«:hunter2»@cache:6379 and https://«hunter2»@git.example
postgres://«app:hun@ter2»@db and amqp://«app:hun/ter2»@queue
app:«hunter2»@tcp(db:3306)/shop
GET /a?X-Amz-Signature=«00ff»&b=1&sig=«00ff»&key=«00ff»
{"password": "«hunter 2\"3»", "user": "ann"}
{'password': '«hunter 2»', :api_key => '«hunter2»'}
{"auths":{"a":{"auth":"«aHVudGVy»"}}}
{"name":"DB_PASSWORD","value":"«hunter2»"}
["db", "--password", "«hunter2»"]
password: «hün,ter&2» is wrong
password="«cut-off»
bad token: «password:» «hunter2»
aws_secret_access_key = «hunter2»
SECRET_KEY=«a» DB_PASS=«b» PGPASSWORD=«c» STRIPE_KEY=«d» secret_key_base: «e»
X-Api-Key: «hunter2»
client-key-data: «aHVudGVy»
Server=db;Pwd=«hunter2»
<password>«hunter2»</password>
mongosh --password «hunter2» --quiet
mysqladmin ping -uroot -p«hunter2»
redis-cli -h cache -a «hunter2» ping
curl -u ann:«hunter2» web
CREATE USER ann IDENTIFIED BY '«hunter2»'
rejected «ghp_0123456789abcdefgh»
secret "tls" not found on https://10.0.0.1:6443/v2/web@sha256:00ff
password authentication failed for user "ann"
INFO quorate_apiserver_auth::token: loaded key=/registry/pods bypass=true
token-auth-file=/etc/tokens authorization-mode=RBAC
{"key":"node.kubernetes.io/unreachable","topologyKey":"zone"}
apiserver_request_total{resource="secrets",subresource="token"} 5
"#;

    #[test]
    fn credentials_go_and_their_surroundings_stay_in_text_and_json() {
        let redactor = Redactor::new().unwrap();
        let marked = regex::Regex::new("«[^»]*»").unwrap();
        let multiline = [
            "-----BEGIN EC PRIVATE KEY-----«\nAAAA\n-----END EC PRIVATE KEY-----»\nb",
            "password: «a»\ntoken: «b»\n- name: API_TOKEN\n  value: «c»",
        ];

        for case in CASES.lines().chain(multiline) {
            for text in [case.to_owned(), json!(case).to_string()] {
                assert_eq!(redactor.redact(&text.replace(['«', '»'], "")), marked.replace_all(&text, "[redacted]"));
            }
        }
        assert_eq!(redactor.redact("AA\nAA\n-----END PRIVATE KEY-----"), "[redacted]-----END PRIVATE KEY-----");
    }
}
