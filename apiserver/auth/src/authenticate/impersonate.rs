//! Acting as somebody else, by `Impersonate-*` headers, for those who may.
//!
//! The verb `impersonate` lets one do all that the other may. Constrained impersonation needs two rights instead:
//! `impersonate:MODE` to the identity, and `impersonate-on:MODE:VERB` to what is done under it.

use std::time::Duration;

use futures::FutureExt;
use http::HeaderMap;
use quorate_api::field::FieldPath;
use quorate_api::status::Status;
use quorate_api::validate;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_pki::identity::{ANONYMOUS, Identity, MASTERS, UNAUTHENTICATED};

use super::front_proxy::{extra, remove_where, values};
use super::{Authenticator, proven};
use crate::access::expiring::{self, Expiring};
use crate::authorize::{Authorizer, message};

const PREFIX: &str = "impersonate-";
const AUTHENTICATION: &str = "authentication.k8s.io";
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// More groups and extra values than any client sends; each costs a decision.
const MAX_VALUES: usize = 1000;
/// From so many values on, the right to all is asked for first.
const MANY: usize = 4;
const HABIT: Duration = Duration::from_hours(24);

/// The mode that last worked for each user: it is tried first, and its refusal is the one that is told.
pub(crate) type Habits = Expiring<Mode>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A pod's service account as the node that the pod runs on.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Unconstrained,
}

impl Mode {
    /// The verb by which it is allowed, where that constrains it.
    pub fn constraint(self) -> Option<&'static str> {
        match self {
            Self::AssociatedNode => Some("impersonate:associated-node"),
            Self::ArbitraryNode => Some("impersonate:arbitrary-node"),
            Self::ServiceAccount => Some("impersonate:serviceaccount"),
            Self::UserInfo => Some("impersonate:user-info"),
            Self::Unconstrained => None,
        }
    }

    /// Those by which `caller` might become `wish`, the narrowest first.
    fn all_for(caller: &Identity, wish: &Identity) -> Vec<Self> {
        let is_bare = wish.uid.is_empty() && wish.groups.is_empty() && wish.extra.is_empty();
        let runs_on =
            |node: &str| account(caller).is_some() && caller.extra.get(NODE_NAME).is_some_and(|own| *own == [node]);
        let mut modes = match (node(wish), account(wish)) {
            (None, None) => vec![Self::UserInfo],
            _ if !is_bare => Vec::new(),
            (Some(node), _) if runs_on(node) => vec![Self::AssociatedNode, Self::ArbitraryNode],
            (Some(_), _) => vec![Self::ArbitraryNode],
            (None, Some(_)) => vec![Self::ServiceAccount],
        };
        modes.push(Self::Unconstrained);
        modes
    }
}

/// The identity that the caller of `request` assumes, if it has the right to each part of `wish`.
pub async fn impersonate(
    authenticator: &Authenticator,
    authorizer: &Authorizer,
    request: Attributes<'_>,
    wish: Identity,
) -> Result<(Identity, Mode), Status> {
    let (habits, now) = (&authenticator.habits, authenticator.kit.env.clock.now());
    let key = expiring::key(&request.identity.user);
    let habit = habits.get(&key, now);
    let mut modes = Mode::all_for(request.identity, &wish);
    modes.sort_by_key(|mode| Some(*mode) != habit);
    let mut first_refusal = None;
    for mode in modes {
        match check(mode, &wish, request, authorizer).boxed().await {
            Ok(()) => {
                habits.put(key, mode, now + HABIT);
                return Ok((assumed(wish, mode), mode));
            }
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    Err(first_refusal.unwrap_or_else(|| Status::internal("no mode of impersonation was tried")))
}

/// Removes the `Impersonate-*` headers, and returns the identity that they ask for.
pub fn take(headers: &mut HeaderMap) -> Result<Option<Identity>, Status> {
    if !headers.keys().any(|name| name.as_str().starts_with(PREFIX)) {
        return Ok(None);
    }
    let first = |name| values(headers, name).into_iter().next().unwrap_or_default();
    let wish = Identity {
        user: first("impersonate-user"),
        uid: first("impersonate-uid"),
        groups: values(headers, "impersonate-group"),
        extra: extra(headers, "impersonate-extra-"),
    };
    remove_where(headers, |name| name.starts_with(PREFIX));
    if wish.groups.len() + wish.extra.values().map(Vec::len).sum::<usize>() > MAX_VALUES {
        return Err(Status::bad_request(format!("more than {MAX_VALUES} groups and extra values to impersonate")));
    }
    if wish == Identity::default() {
        return Ok(None);
    }
    if wish.user.is_empty() {
        return Err(Status::bad_request(format!("requested {} without impersonating a user name", as_in_go(&wish))));
    }
    Ok(Some(wish))
}

fn as_in_go(Identity { user, uid, groups, extra }: &Identity) -> String {
    let braced =
        |items: Vec<String>| if items.is_empty() { "(nil)".to_owned() } else { format!("{{{}}}", items.join(", ")) };
    let list = |items: &[String]| format!("[]string{}", braced(items.iter().map(|item| format!("{item:?}")).collect()));
    let extra = braced(extra.iter().map(|(key, values)| format!("{key:?}:{}", list(values))).collect());
    format!(
        "&user.DefaultInfo{{Name:{user:?}, UID:{uid:?}, Groups:{}, Extra:map[string][]string{extra}}}",
        list(groups)
    )
}

async fn check(mode: Mode, wish: &Identity, request: Attributes<'_>, authorizer: &Authorizer) -> Result<(), Status> {
    let constraint = mode.constraint();
    if let Some(constraint) = constraint {
        let verb = format!("{}:{}", constraint.replace(':', "-on:"), request.verb);
        may(authorizer, &Attributes { verb: &verb, ..request }).await?;
    }
    let (verb, group) = constraint.map_or(("impersonate", ""), |verb| (verb, AUTHENTICATION));
    let base = Attributes { version: "v1", ..Attributes::resource(request.identity, verb, group, "users") };
    let user = match (mode, node(wish), account(wish)) {
        (Mode::AssociatedNode, ..) => Attributes { resource: "nodes", name: "*", ..base },
        (Mode::ArbitraryNode, Some(name), _) => Attributes { resource: "nodes", name, ..base },
        (.., Some((namespace, name))) => Attributes { resource: "serviceaccounts", namespace, name, ..base },
        _ => Attributes { name: &wish.user, ..base },
    };
    may(authorizer, &user).await?;
    if !wish.uid.is_empty() {
        may(authorizer, &Attributes { group: AUTHENTICATION, resource: "uids", name: &wish.uid, ..base }).await?;
    }
    let groups = Attributes { resource: "groups", ..base };
    let extras = Attributes { group: AUTHENTICATION, resource: "userextras", ..base };
    if constraint.is_some() {
        never(wish, groups, extras)?;
    }
    let of_groups: Vec<_> = wish.groups.iter().map(|name| Attributes { name, ..groups }).collect();
    let mut of_extras = Vec::new();
    for (subresource, values) in &wish.extra {
        of_extras.extend(values.iter().map(|name| Attributes { subresource, name, ..extras }));
    }
    for (each, all) in [(of_groups, groups), (of_extras, Attributes { subresource: "*", ..extras })] {
        if constraint.is_some() && each.len() >= MANY && may(authorizer, &Attributes { name: "*", ..all }).await.is_ok()
        {
            continue;
        }
        for question in &each {
            may(authorizer, question).await?;
        }
    }
    Ok(())
}

/// What no right to constrained impersonation allows.
fn never(wish: &Identity, groups: Attributes<'_>, extras: Attributes<'_>) -> Result<(), Status> {
    let refuse = |asked: Attributes<'_>, what: &str| Err(message::forbidden(&asked, &format!("impersonating {what}")));
    if wish.in_group("") {
        return refuse(groups, "the empty string group is not allowed");
    }
    if wish.in_group(MASTERS) {
        return refuse(Attributes { name: MASTERS, ..groups }, "the system:masters group is not allowed");
    }
    for (key, values) in &wish.extra {
        let what = match extra_key_fault(key) {
            _ if key.is_empty() => "the empty string key in extra is not allowed".to_owned(),
            Some(fault) => format!("an invalid key in extra is not allowed: {fault}"),
            None if *key != key.to_lowercase() => format!("a non-lowercase key in extra is not allowed: {key:?}"),
            None if values.contains(&String::new()) => "the empty string value in extra is not allowed".to_owned(),
            None => continue,
        };
        return refuse(extras, &what);
    }
    Ok(())
}

pub(super) fn extra_key_fault(key: &str) -> Option<String> {
    validate::domain_prefixed_path(key, &FieldPath::new("extra.key")).first().map(ToString::to_string)
}

async fn may(authorizer: &Authorizer, question: &Attributes<'_>) -> Result<(), Status> {
    match authorizer.authorize(question).await {
        Decision::Allow => Ok(()),
        Decision::Deny { reason } => Err(message::forbidden(question, &reason)),
    }
}

fn node(identity: &Identity) -> Option<&str> {
    identity.user.strip_prefix("system:node:").filter(|name| validate::dns1123_subdomain(name).is_empty())
}

fn account(identity: &Identity) -> Option<(&str, &str)> {
    identity.service_account_name().filter(|(namespace, name)| {
        validate::dns1123_label(namespace).is_empty() && validate::dns1123_subdomain(name).is_empty()
    })
}

/// The identity as it would have been authenticated.
fn assumed(mut wish: Identity, mode: Mode) -> Identity {
    if let Some(name) = node(&wish).filter(|_| mode != Mode::Unconstrained) {
        return Identity::node(name);
    }
    if let Some((namespace, name)) = account(&wish).filter(|_| wish.groups.is_empty()) {
        wish.groups = Identity::service_account(namespace, name).groups;
    }
    if wish.user == ANONYMOUS && !wish.in_group(UNAUTHENTICATED) {
        wish.groups.push(UNAUTHENTICATED.to_owned());
    }
    proven(wish)
}
