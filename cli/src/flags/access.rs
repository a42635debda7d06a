//! kube-apiserver's flags for authentication and authorization. Those that say in short what a configuration file says are
//! turned into such a document, so that there is one way to read both.

use std::path::PathBuf;
use std::time::Duration;

use quorate_apiserver_auth::access::{Access, DEFAULT_ISSUER, Document, FrontProxy, ServiceAccounts, TokenWebhook};
use serde_json::{Value, json};

use crate::flags::duration;

const HEADING: &str = "Identity and access (docs/security/README.md)";
const WEBHOOK: &str = "Webhook";
const MODES: [&str; 5] = ["Node", "RBAC", WEBHOOK, "AlwaysAllow", "AlwaysDeny"];

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AccessFlags {
    /// Accept requests without credentials as system:anonymous, who by default may read only health and version [default: true].
    #[arg(long, help_heading = HEADING, value_name = "BOOL")]
    #[arg(action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    anonymous_auth: Option<bool>,
    /// CAs for client certificates, in addition to the cluster's own; reloaded on change.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    client_ca_file: Option<PathBuf>,
    /// Static tokens, in lines of TOKEN,USER,UID,"GROUP,GROUP"; read at the start only.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    token_auth_file: Option<PathBuf>,
    /// An AuthenticationConfiguration: OIDC issuers, anonymous paths; reloaded on change.
    #[arg(long, help_heading = HEADING, value_name = "FILE", conflicts_with = "oidc_issuer_url")]
    authentication_config: Option<PathBuf>,
    /// Accept the ID tokens of this OpenID Connect issuer.
    #[arg(long, help_heading = HEADING, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// The audience that ID tokens must have.
    #[arg(long, help_heading = HEADING, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// The CAs of the issuer's server [default: the machine's].
    #[arg(long, help_heading = HEADING, value_name = "FILE", requires = "oidc_issuer_url", value_parser = content)]
    oidc_ca_file: Option<String>,
    /// The claim that names the user.
    #[arg(long, help_heading = HEADING, value_name = "CLAIM", requires = "oidc_issuer_url", default_value = "sub")]
    oidc_username_claim: String,
    /// A prefix for user names; - for none [default: ISSUER#, none for the claim email].
    #[arg(long, help_heading = HEADING, value_name = "TEXT", requires = "oidc_issuer_url")]
    oidc_username_prefix: Option<String>,
    /// The claim that lists the user's groups.
    #[arg(long, help_heading = HEADING, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_groups_claim: Option<String>,
    /// A prefix for groups; without it the issuer can name system:masters.
    #[arg(long, help_heading = HEADING, value_name = "TEXT", requires = "oidc_issuer_url")]
    oidc_groups_prefix: Option<String>,
    /// A claim that each ID token must have; may be repeated.
    #[arg(long, help_heading = HEADING, value_name = "CLAIM=VALUE", requires = "oidc_issuer_url", value_parser = pair)]
    oidc_required_claim: Vec<(String, String)>,
    /// The accepted signing algorithms.
    #[arg(long, help_heading = HEADING, value_name = "NAME")]
    #[arg(requires = "oidc_issuer_url", value_delimiter = ',', default_value = "RS256")]
    oidc_signing_algs: Vec<String>,
    /// The kubeconfig of a webhook that authenticates otherwise unknown tokens.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    authentication_token_webhook_config_file: Option<PathBuf>,
    /// The API version of the webhook's TokenReviews.
    #[arg(long, help_heading = HEADING, value_name = "VERSION")]
    #[arg(default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    authentication_token_webhook_version: String,
    /// How long the token webhook's answers are cached.
    #[arg(long, help_heading = HEADING, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    authentication_token_webhook_cache_ttl: Duration,
    /// CAs of authenticating proxies, in addition to the PKI directory's front-proxy-ca. Never use a CA that also signs
    /// client certificates.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    requestheader_client_ca_file: Option<PathBuf>,
    /// Common names of authenticating proxies besides front-proxy-client [default: any with a CA file, else none].
    #[arg(long, help_heading = HEADING, value_name = "NAME", value_delimiter = ',')]
    requestheader_allowed_names: Vec<String>,
    /// Proxy headers with the user name, checked before X-Remote-User.
    #[arg(long, help_heading = HEADING, value_name = "HEADER", value_delimiter = ',')]
    requestheader_username_headers: Vec<String>,
    /// Proxy headers with the user's uid, checked before X-Remote-Uid.
    #[arg(long, help_heading = HEADING, value_name = "HEADER", value_delimiter = ',')]
    requestheader_uid_headers: Vec<String>,
    /// Proxy headers with the user's groups, checked before X-Remote-Group.
    #[arg(long, help_heading = HEADING, value_name = "HEADER", value_delimiter = ',')]
    requestheader_group_headers: Vec<String>,
    /// Prefixes of proxy headers with extra values, besides X-Remote-Extra-.
    #[arg(long, help_heading = HEADING, value_name = "PREFIX", value_delimiter = ',')]
    requestheader_extra_headers_prefix: Vec<String>,
    /// The issuer of service account tokens; if repeated, the first issues and all are accepted.
    #[arg(long, help_heading = HEADING, value_name = "URL", default_value = DEFAULT_ISSUER)]
    service_account_issuer: Vec<String>,
    /// Tokens for this API name one of these audiences [default: the issuers].
    #[arg(long, help_heading = HEADING, value_name = "NAME", value_delimiter = ',')]
    api_audiences: Vec<String>,
    /// The RSA or ECDSA key that signs service account tokens instead of the PKI directory's sa.key. That key is then
    /// retired for good, unless --service-account-key-file names it.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    service_account_signing_key_file: Option<PathBuf>,
    /// Further keys whose tokens are accepted, such as the last and the next one; may be repeated.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    service_account_key_file: Vec<PathBuf>,
    /// The JWKS URL in the discovery document [default: at this member].
    #[arg(long, help_heading = HEADING, value_name = "URL")]
    service_account_jwks_uri: Option<String>,
    /// The longest lifetime of a service account token; at least 1h.
    #[arg(long, help_heading = HEADING, value_name = "DURATION", value_parser = lifetime)]
    service_account_max_token_expiration: Option<Duration>,
    /// Extend a pod's default token to a year, for programs that read it once.
    #[arg(long, help_heading = HEADING, value_name = "BOOL")]
    #[arg(default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    service_account_extend_token_expiration: bool,
    /// The authorizers, in order.
    #[arg(long, help_heading = HEADING, value_name = "MODE")]
    #[arg(value_delimiter = ',', default_value = "Node,RBAC", value_parser = MODES)]
    authorization_mode: Vec<String>,
    /// An AuthorizationConfiguration in place of the modes; reloaded on change.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    #[arg(conflicts_with_all = ["authorization_mode", "authorization_webhook_config_file"])]
    authorization_config: Option<PathBuf>,
    /// The kubeconfig of the mode Webhook.
    #[arg(long, help_heading = HEADING, value_name = "FILE", required_if_eq("authorization_mode", WEBHOOK))]
    authorization_webhook_config_file: Option<PathBuf>,
    /// The API version of the webhook's SubjectAccessReviews.
    #[arg(long, help_heading = HEADING, value_name = "VERSION")]
    #[arg(default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    authorization_webhook_version: String,
    /// How long the webhook's allow decisions are cached.
    #[arg(long, help_heading = HEADING, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    authorization_webhook_cache_authorized_ttl: Duration,
    /// How long the webhook's other decisions are cached.
    #[arg(long, help_heading = HEADING, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    authorization_webhook_cache_unauthorized_ttl: Duration,
}

impl AccessFlags {
    pub(crate) fn settings(&self) -> anyhow::Result<Access> {
        anyhow::ensure!(
            self.authorization_webhook_config_file.is_none()
                || self.authorization_mode.iter().any(|mode| mode == WEBHOOK),
            "--authorization-webhook-config-file: the webhook would never be called; add Webhook to \
             --authorization-mode"
        );
        let allows_all = self.authorization_mode.iter().any(|mode| mode == "AlwaysAllow");
        let oidc = self.oidc_issuer_url.as_deref().map(|url| self.oidc(url));
        let mut issuers = self.service_account_issuer.iter().cloned();
        Ok(Access {
            client_ca: self.client_ca_file.clone(),
            front_proxy: self.front_proxy(),
            service_accounts: ServiceAccounts {
                issuer: issuers.next().unwrap_or_default(),
                former_issuers: issuers.collect(),
                audiences: self.api_audiences.clone(),
                signing_key_file: self.service_account_signing_key_file.clone(),
                key_files: self.service_account_key_file.clone(),
                jwks_uri: self.service_account_jwks_uri.clone(),
                max_lifetime: self.service_account_max_token_expiration,
                extend: self.service_account_extend_token_expiration,
            },
            oidc_algorithms: if oidc.is_some() { self.oidc_signing_algs.clone() } else { Vec::new() },
            authentication: self.authentication_config.clone().map(Document::File).or(oidc),
            token_file: self.token_auth_file.clone(),
            token_webhook: self.authentication_token_webhook_config_file.clone().map(|kubeconfig| TokenWebhook {
                kubeconfig,
                version: self.authentication_token_webhook_version.clone(),
                cache_ttl: self.authentication_token_webhook_cache_ttl,
            }),
            // Else everybody who reaches the port would be an administrator.
            anonymous: if allows_all { Some(false) } else { self.anonymous_auth },
            authorization: Some(self.authorization_config.clone().map_or_else(|| self.modes(), Document::File)),
        })
    }

    /// Our own name and headers stay in each list: aggregated servers learn from these lists whom to believe.
    fn front_proxy(&self) -> FrontProxy {
        let own = FrontProxy::default();
        let with = |given: &[String], mut own: Vec<String>| {
            own.retain(|name| !given.iter().any(|given| given.eq_ignore_ascii_case(name)));
            [given, &own].concat()
        };
        let is_any = self.requestheader_client_ca_file.is_some() && self.requestheader_allowed_names.is_empty();
        FrontProxy {
            ca_file: self.requestheader_client_ca_file.clone(),
            allowed_names: if is_any { Vec::new() } else { with(&self.requestheader_allowed_names, own.allowed_names) },
            username_headers: with(&self.requestheader_username_headers, own.username_headers),
            uid_headers: with(&self.requestheader_uid_headers, own.uid_headers),
            group_headers: with(&self.requestheader_group_headers, own.group_headers),
            extra_prefixes: with(&self.requestheader_extra_headers_prefix, own.extra_prefixes),
        }
    }

    fn oidc(&self, url: &str) -> Document {
        let prefix = match self.oidc_username_prefix.as_deref().unwrap_or_default() {
            "-" => String::new(),
            "" if self.oidc_username_claim != "email" => format!("{url}#"),
            given => given.to_owned(),
        };
        let rules =
            self.oidc_required_claim.iter().map(|(claim, value)| json!({"claim": claim, "requiredValue": value}));
        let issuer = json!({
            "issuer": {"url": url, "audiences": [self.oidc_client_id], "certificateAuthority": self.oidc_ca_file},
            "claimValidationRules": rules.collect::<Value>(),
            "claimMappings": {
                "username": {"claim": self.oidc_username_claim, "prefix": prefix},
                "groups": {"claim": self.oidc_groups_claim, "prefix": self.oidc_groups_prefix.as_deref().unwrap_or("")},
            },
        });
        document("AuthenticationConfiguration", "jwt", vec![issuer])
    }

    fn modes(&self) -> Document {
        let (yes, no) =
            (self.authorization_webhook_cache_authorized_ttl, self.authorization_webhook_cache_unauthorized_ttl);
        let file = self.authorization_webhook_config_file.as_ref().map(|file| file.to_string_lossy());
        let webhook = json!({
            "timeout": "30s", "failurePolicy": "NoOpinion",
            "subjectAccessReviewVersion": self.authorization_webhook_version,
            "authorizedTTL": format!("{}ms", yes.as_millis()), "cacheAuthorizedRequests": !yes.is_zero(),
            "unauthorizedTTL": format!("{}ms", no.as_millis()), "cacheUnauthorizedRequests": !no.is_zero(),
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": file},
        });
        let authorizers = self.authorization_mode.iter().map(|mode| match mode.as_str() {
            WEBHOOK => json!({"type": mode, "name": "default", "webhook": webhook}),
            _ => json!({"type": mode, "name": mode.to_lowercase()}),
        });
        document("AuthorizationConfiguration", "authorizers", authorizers.collect())
    }
}

fn document(kind: &str, field: &str, items: Vec<Value>) -> Document {
    Document::Given(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": kind, field: items}).to_string())
}

fn content(path: &str) -> std::io::Result<String> {
    std::fs::read_to_string(super::tilde::expand(path.into()).map_err(std::io::Error::other)?)
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(claim, value)| (claim.to_owned(), value.to_owned())).ok_or("expected CLAIM=VALUE")
}

fn lifetime(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|time| *time >= Duration::from_hours(1))
        .ok_or_else(|| "must be at least 1h".to_owned())
}
