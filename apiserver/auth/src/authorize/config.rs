//! An `AuthorizationConfiguration`: which authorizers are asked, in order.

use std::collections::BTreeSet;

use quorate_api::validate;
use serde::Deserialize;

use super::webhook::{self, Webhook};
use crate::access::{Kit, fields_of, require};

/// Each with its name.
#[derive(Debug)]
pub(super) struct Chain(pub(super) Vec<(String, Link)>);

#[derive(Debug)]
pub(super) enum Link {
    Local(Local),
    Webhook(Box<Webhook>),
}

/// Those that need not ask anybody. They allow, or have no opinion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Local {
    Node,
    Rbac,
    AlwaysAllow,
    AlwaysDeny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    authorizers: Vec<WrittenLink>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenLink {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    webhook: Option<webhook::Written>,
}

impl Default for Chain {
    fn default() -> Self {
        Self(vec![("node".to_owned(), Link::Local(Local::Node)), ("rbac".to_owned(), Link::Local(Local::Rbac))])
    }
}

impl Chain {
    pub(super) fn read(text: &str, old: Option<&Self>, kit: &Kit) -> Result<Self, String> {
        let Written { authorizers } = fields_of(text, "AuthorizationConfiguration")?;
        require(!authorizers.is_empty(), "authorizers", "at least one authorization mode must be defined")?;
        let (mut chain, mut names) = (Self(Vec::new()), BTreeSet::new());
        for (index, WrittenLink { kind, name, webhook }) in authorizers.into_iter().enumerate() {
            let field = format!("authorizers[{index}]");
            let is_fit = validate::dns1123_subdomain(&name).is_empty() && names.insert(name.clone());
            require(is_fit, &field, "needs a name of its own, such as rbac or policy.example.com")?;
            require(webhook.is_some() == (kind == "Webhook"), &field, "`webhook` goes with the type Webhook")?;
            let link = match (kind.as_str(), webhook) {
                (_, Some(written)) => Link::Webhook(
                    Webhook::new(name.clone(), written, kit).map_err(|why| format!("{field}.webhook.{why}"))?.into(),
                ),
                ("Node", _) => Link::Local(Local::Node),
                ("RBAC", _) => Link::Local(Local::Rbac),
                ("AlwaysAllow", _) => Link::Local(Local::AlwaysAllow),
                ("AlwaysDeny", _) => Link::Local(Local::AlwaysDeny),
                _ => return Err(format!("{field}.type: expected Node, RBAC, Webhook, AlwaysAllow or AlwaysDeny")),
            };
            chain.0.push((name, link));
        }
        let is_alike = |old: &Self| [Local::Node, Local::Rbac].into_iter().all(|own| old.has(own) == chain.has(own));
        require(old.is_none_or(is_alike), "authorizers", "Node and RBAC come and go with a restart only")?;
        Ok(chain)
    }

    fn has(&self, wanted: Local) -> bool {
        self.0.iter().any(|(_, link)| matches!(link, Link::Local(own) if *own == wanted))
    }
}
