//! Finds the caller's identity in a request: by a front proxy's headers, a client certificate, or a bearer token (fixed, of a
//! service account, for bootstrap, of an OIDC issuer, or one that a webhook knows), in this order.
//!
//! One good credential is enough. If none of those shown is good the answer is a 401, even where anonymous access would
//! be allowed. The caller learns no more than that; the log says why. A new kind of token is a line in `by_own_means`.

mod bearer;
pub mod bootstrap_token;
pub(crate) mod certificate;
mod config;
mod front_proxy;
pub(crate) mod impersonate;
pub(crate) mod jws;
pub(crate) mod jwt;
pub(crate) mod keys;
pub mod legacy;
mod oidc;
pub(crate) mod service_account;
mod token_file;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::request::Parts;
use quorate_api::status::Status;

use crate::access::expiring::{self, Expiring};
use crate::access::reload::Reloaded;
use crate::access::{AccessError, Kit};
use crate::authorize::message::aggregate;
use crate::call::Call;
use crate::follow::Source;
use crate::identity::{ANONYMOUS, Identity, Peer, UNAUTHENTICATED};
use crate::pki::Pki;
use crate::serve::Seen;
use crate::server::{Config, Server};
use bootstrap_token::BootstrapTokens;
use certificate::Certificates;
use config::Configuration;
use jws::Jws;
use service_account::ServiceAccountTokens;
use token_file::TokenFile;

/// For so long a good token is not checked again, and so outlives what it is bound to. Upstream takes 10 s.
const REMEMBERED: Duration = Duration::from_secs(2);

/// Why a credential is not accepted.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// What each authenticator says that took it for one of its own.
    Invalid(Vec<String>),
    /// That the store could not be asked is not the credential's fault.
    Unchecked(Status),
}

impl Refusal {
    fn because(reason: impl std::fmt::Display) -> Self {
        Self::Invalid(vec![reason.to_string()])
    }

    pub(crate) fn reasons(self) -> Result<Vec<String>, Status> {
        match self {
            Self::Invalid(reasons) => Ok(reasons),
            Self::Unchecked(status) => Err(status),
        }
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::Unchecked(status)
    }
}

/// What a good token proves.
#[derive(Debug, Default)]
pub(crate) struct Proof {
    pub(crate) identity: Identity,
    /// Those of the wanted audiences that it is good for.
    pub(crate) audiences: Vec<String>,
    /// For the audit event of each request that bears it.
    annotations: Vec<(&'static str, String)>,
    warning: Option<&'static str>,
}

#[derive(Debug)]
pub(crate) struct Authenticator {
    kit: Kit,
    /// Of this API.
    audiences: Vec<String>,
    proxies: Reloaded<Certificates>,
    clients: Reloaded<Certificates>,
    /// Absent without a PKI.
    accounts: Option<ServiceAccountTokens>,
    fixed: Option<TokenFile>,
    bootstrap: BootstrapTokens,
    configuration: Reloaded<Configuration>,
    webhook: Option<webhook::Webhook>,
    remembered: Expiring<Arc<Proof>>,
    habits: impersonate::Habits,
}

impl Authenticator {
    pub(crate) fn start(config: &Config, source: Source<'_>, kit: &Kit) -> Result<Self, AccessError> {
        let (access, pki) = (&config.access, config.pki.as_deref());
        let accounts = &access.service_accounts;
        Ok(Self {
            kit: kit.clone(),
            audiences: if accounts.audiences.is_empty() { accounts.issuers() } else { accounts.audiences.clone() },
            proxies: Certificates::start(
                pki.map(Pki::front_proxy),
                access.front_proxy.ca_file.as_deref(),
                source,
                kit,
            )?,
            clients: Certificates::start(pki.map(Pki::cluster), access.client_ca.as_deref(), source, kit)?,
            accounts: pki.map(|pki| ServiceAccountTokens::open(pki, accounts)).transpose()?,
            fixed: access.token_file.as_deref().map(TokenFile::read).transpose()?,
            bootstrap: BootstrapTokens::new(source.storage.clone(), source.env.clone()),
            configuration: config::start(access, source, kit)?,
            webhook: access.token_webhook.as_ref().map(|hook| webhook::Webhook::new(hook, kit)).transpose()?,
            remembered: Expiring::default(),
            habits: Expiring::default(),
        })
    }

    pub(crate) fn audiences(&self) -> &[String] {
        &self.audiences
    }

    pub(crate) fn accounts(&self) -> Option<&ServiceAccountTokens> {
        self.accounts.as_ref()
    }

    /// The authorities of clients and those of front proxies as they are now, in PEM.
    pub(crate) fn authorities(&self) -> [String; 2] {
        [self.clients.load().pem.clone(), self.proxies.load().pem.clone()]
    }

    /// Who makes the request. Its credentials are then taken out of it, so that nothing passes them on.
    pub(crate) async fn authenticate(&self, call: &mut Call) -> Result<Identity, Status> {
        let (clock, metrics) = (&self.kit.env.clock, &self.kit.metrics);
        let began = clock.now();
        let identity = match self.identify(call).await {
            Ok(identity) => identity,
            Err(refusal) => {
                metrics.unauthenticated.took(clock.now() - began);
                call.log_refusal(401, &aggregate(&refusal.reasons()?));
                return Err(Status::unauthorized("Unauthorized"));
            }
        };
        metrics.authenticated.took(clock.now() - began);
        if let Some(seen) = call.parts.extensions.get::<Arc<Seen>>().filter(|_| identity.user != ANONYMOUS) {
            seen.note_credentials(&identity)?;
        }
        bearer::remove(&mut call.parts.headers);
        front_proxy::remove(&call.server.config().access.front_proxy, &mut call.parts.headers);
        Ok(identity)
    }

    async fn identify(&self, call: &Call) -> Result<Identity, Refusal> {
        let mut reasons = Vec::new();
        if let Some(identity) = self.by_certificate(&call.server, &call.parts, &mut reasons) {
            return Ok(proven(identity));
        }
        match bearer::token(&call.parts.headers) {
            Ok(Some(token)) => match self.by_token(call, &token).await {
                Ok(identity) => return Ok(identity),
                Err(refusal) => reasons.extend(refusal.reasons()?),
            },
            Err(why) => reasons.push(why.to_owned()),
            Ok(None) if !reasons.is_empty() => {}
            Ok(None) if self.configuration.load().admits_anonymous(&call.info.path) => return Ok(Identity::anonymous()),
            Ok(None) => reasons.push("no credentials".to_owned()),
        }
        Err(Refusal::Invalid(reasons))
    }

    fn by_certificate(&self, server: &Server, request: &Parts, reasons: &mut Vec<String>) -> Option<Identity> {
        let peer = request.extensions.get::<Peer>()?;
        let (certificate, now) = (peer.certificate.as_ref()?, self.kit.env.clock.wall());
        let front = &server.config().access.front_proxy;
        if let Some(named) = front_proxy::named(front, &request.headers) {
            match self.proxies.load().identify(certificate, &peer.intermediates, now) {
                Ok(proxy) if front.allowed_names.is_empty() || front.allowed_names.contains(&proxy.user) => {
                    return Some(named);
                }
                Ok(proxy) => reasons.push(format!("the front proxy {:?} is not among the allowed names", proxy.user)),
                Err(why) => reasons.push(format!("as a front proxy's, {why}")),
            }
        }
        self.clients
            .load()
            .identify(certificate, &peer.intermediates, now)
            .map_err(|why| reasons.push(why.to_string()))
            .ok()
    }

    async fn by_token(&self, call: &Call, token: &str) -> Result<Identity, Refusal> {
        let (key, now) = (expiring::key(token), self.kit.env.clock.now());
        let proof = match self.remembered.get(&key, now) {
            Some(proof) => proof,
            None => {
                let proof = Arc::new(self.check(&call.server, token, &self.audiences).await?);
                self.remembered.put(key, Arc::clone(&proof), now + REMEMBERED);
                proof
            }
        };
        for (key, value) in &proof.annotations {
            call.audit.annotate(key, value);
        }
        if let Some(warning) = proof.warning {
            call.warnings.add(warning);
        }
        Ok(proof.identity.clone())
    }

    /// Whose token this is now, if it is good for one of the `wanted` audiences.
    pub(crate) fn check<'a>(
        &'a self,
        server: &'a Server,
        token: &'a str,
        wanted: &'a [String],
    ) -> BoxFuture<'a, Result<Proof, Refusal>> {
        async move {
            let complete = |proof: Proof| Proof { identity: proven(proof.identity), ..proof };
            let mut reasons = vec!["invalid bearer token".to_owned()];
            if token.len() > jws::MAX_TOKEN_BYTES {
                return Err(Refusal::Invalid(reasons));
            }
            match self.by_own_means(server, token, wanted).await {
                Ok(proof) => return Ok(complete(proof)),
                Err(refusal) => reasons.extend(refusal.reasons()?),
            }
            if let Some(webhook) = &self.webhook {
                match webhook.identify(token, wanted, &self.audiences).await {
                    Ok(proof) => return Ok(complete(proof)),
                    Err(refusal) => reasons.extend(refusal.reasons()?),
                }
            }
            Err(Refusal::Invalid(reasons))
        }
        .boxed()
    }

    async fn by_own_means(&self, server: &Server, token: &str, wanted: &[String]) -> Result<Proof, Refusal> {
        let unknown = || Refusal::Invalid(Vec::new());
        // All but those of service accounts are good for this API only.
        let audiences = common(wanted, &self.audiences);
        if let Some(identity) = self.fixed.as_ref().and_then(|fixed| fixed.identify(token))
            && !audiences.is_empty()
        {
            return Ok(Proof { identity, audiences, ..Proof::default() });
        }
        let signed = Jws::parse(token);
        if let (Some(accounts), Some(signed)) = (&self.accounts, &signed)
            && accounts.issues_as(signed.issuer())
        {
            return accounts.identify(server, signed, wanted).await;
        }
        let identity = match (signed, bootstrap_token::parse(token)) {
            _ if audiences.is_empty() => return Err(unknown()),
            (Some(signed), _) => {
                let configuration = self.configuration.load_full();
                let issuer = configuration.issuer_of(&signed).ok_or_else(unknown)?;
                issuer.identify(signed).await.map_err(|why| Refusal::because(format!("oidc: {why}")))?
            }
            (None, Some((id, secret))) => self.bootstrap.identify(id, secret).await?.ok_or_else(unknown)?,
            (None, None) => return Err(unknown()),
        };
        Ok(Proof { identity, audiences, ..Proof::default() })
    }
}

/// Whoever vouches for a user may say that it is nobody; then it stays out of `system:authenticated`.
fn proven(identity: Identity) -> Identity {
    if identity.user == ANONYMOUS || identity.in_group(UNAUTHENTICATED) { identity } else { identity.authenticated() }
}

fn common(one: &[String], other: &[String]) -> Vec<String> {
    one.iter().filter(|audience| other.contains(audience)).cloned().collect()
}
