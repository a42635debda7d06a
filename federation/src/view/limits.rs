//! Divides the proxied requests, watches and streams among the hub's tenants.

use quorate_api::status::Status;
use quorate_env::fair_pool::{FairPool, Permit};

/// With the reserve it is well below a tunnel's limit, so users cannot starve probes.
const REQUESTS_MAX: usize = 2048;
/// Further requests for administrators, in case many tenants have filled the pool together.
const RESERVED_REQUESTS: usize = 256;
/// A lone tenant gets a quarter of each pool.
const FREE_PER_HELD: usize = 3;
const ADMINISTRATORS: [&str; 2] = ["system:masters", "kubeadm:cluster-admins"];

#[derive(Clone)]
pub(super) struct Limits {
    shared: FairPool,
    reserve: FairPool,
}

impl Limits {
    pub(super) fn new() -> Self {
        Self {
            shared: FairPool::new(REQUESTS_MAX, FREE_PER_HELD),
            reserve: FairPool::new(RESERVED_REQUESTS, FREE_PER_HELD),
        }
    }

    pub(super) fn admit(&self, user: &str, groups: &[String]) -> Result<Permit, Status> {
        let tenant = tenant_of(user);
        let is_administrator = groups.iter().any(|group| ADMINISTRATORS.contains(&group.as_str()));
        let reserve = is_administrator.then_some(&self.reserve);

        self.shared.try_acquire(tenant.clone()).or_else(|| reserve?.try_acquire(tenant.clone())).ok_or_else(|| {
            let message = format!("the hub is proxying too many requests for {tenant}; close some watches or streams");
            Status::too_many_requests(message, 1)
        })
    }
}

/// A namespace's owner can create any number of ServiceAccounts, so these count together.
fn tenant_of(user: &str) -> String {
    match user.strip_prefix("system:serviceaccount:").and_then(|account| account.split_once(':')) {
        Some((namespace, _)) => format!("the ServiceAccounts of namespace {namespace:?}"),
        None => format!("user {user:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(limits: &Limits, prefix: &str) -> Vec<Permit> {
        (0..2 * REQUESTS_MAX).filter_map(|index| limits.admit(&format!("{prefix}{index}"), &[]).ok()).collect()
    }

    #[test]
    fn the_accounts_of_a_namespace_have_one_share_and_administrators_a_reserve() {
        let limits = Limits::new();
        let accounts = fill(&limits, "system:serviceaccount:shop:account-");
        assert_eq!(accounts.len(), 512);
        limits.admit("system:serviceaccount:blog:default", &[]).unwrap();

        let users = fill(&limits, "user-");
        assert_eq!(users.len(), 1536);
        assert_eq!(limits.admit("ann", &[]).unwrap_err().code, 429);
        limits.admit("ann", &["kubeadm:cluster-admins".to_owned()]).unwrap();
    }
}
