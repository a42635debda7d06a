//! What changes users and roles.

use super::{Execution, Failure};
use crate::disk::Family;
use crate::proto::etcd::authpb::Permission;
use crate::proto::etcd::quorate::etcd::v1::access_change::Change;
use crate::proto::etcd::quorate::etcd::v1::{
    AccessChange, AccessState, Refusal, Role, RolePermission, SetPassword, User, UserAdd, UserRole,
};
use crate::state::etcd::access::{self, ROOT, Rights, STATE_KEY, encode, role_key, user_key};

impl Execution<'_, '_> {
    pub(super) fn access(&mut self, request: &AccessChange, rights: &Rights) -> Result<(), Failure> {
        rights.admin()?;
        let mut state = access::state(self.state)?;
        match &request.change {
            Some(Change::Enable(enable)) => {
                if state.enabled {
                    return Ok(());
                }
                let root = access::user(self.state, ROOT)?.ok_or(Refusal::RootUserNotExist)?;
                if !access::is_root(&root) {
                    return Err(Refusal::RootRoleNotExist.into());
                }
                // Tokens given out before do not count again.
                (state.enabled, state.secret) = (true, enable.secret.clone());
                self.save(&state);
                return Ok(());
            }
            Some(Change::Disable(_)) => {
                if !state.enabled {
                    return Ok(());
                }
                state.enabled = false;
            }
            Some(Change::UserAdd(add)) => self.user_add(add, &state)?,
            Some(Change::UserDelete(name)) => self.user_delete(name, &state)?,
            Some(Change::SetPassword(set)) => self.set_password(set, &state)?,
            Some(Change::GrantRole(grant)) => {
                if !self.grant_role(grant)? {
                    return Ok(());
                }
            }
            Some(Change::RevokeRole(revoke)) => self.revoke_role(revoke, &state)?,
            Some(Change::RoleAdd(name)) => self.role_add(name)?,
            Some(Change::RoleDelete(name)) => self.role_delete(name, &state)?,
            Some(Change::GrantPermission(grant)) => self.grant_permission(grant)?,
            Some(Change::RevokePermission(revoke)) => self.revoke_permission(revoke)?,
            None => return Ok(()),
        }
        state.revision += 1;
        self.save(&state);
        Ok(())
    }

    fn save(&mut self, state: &AccessState) {
        self.state.put(Family::Meta, STATE_KEY, encode(state));
        self.asks_users = Some(state.enabled);
        self.changed = true;
    }

    fn put_user(&mut self, name: &str, user: &User) {
        self.state.put(Family::Meta, user_key(name), encode(user));
    }

    fn put_role(&mut self, name: &str, role: &Role) {
        self.state.put(Family::Meta, role_key(name), encode(role));
    }

    fn user(&self, name: &str) -> Result<User, Failure> {
        access::user(self.state, name)?.ok_or_else(|| Refusal::UserNotFound.into())
    }

    fn role(&self, name: &str) -> Result<Role, Failure> {
        access::role(self.state, name)?.ok_or_else(|| Refusal::RoleNotFound.into())
    }

    fn user_add(&mut self, add: &UserAdd, state: &AccessState) -> Result<(), Failure> {
        if add.name.is_empty() {
            return Err(Refusal::UserEmpty.into());
        }
        if access::user(self.state, &add.name)?.is_some() {
            return Err(Refusal::UserExists.into());
        }
        let user = User { password: add.password.clone(), since: state.revision + 1, roles: Vec::new() };
        self.put_user(&add.name, &user);
        Ok(())
    }

    fn user_delete(&mut self, name: &str, state: &AccessState) -> Result<(), Failure> {
        if state.enabled && name == ROOT {
            return Err(Refusal::InvalidManagement.into());
        }
        self.user(name)?;
        self.state.delete(Family::Meta, user_key(name));
        Ok(())
    }

    /// A user that has none keeps none.
    fn set_password(&mut self, set: &SetPassword, state: &AccessState) -> Result<(), Failure> {
        let mut user = self.user(&set.name)?;
        user.since = state.revision + 1;
        if !user.password.is_empty() {
            user.password = set.password.clone();
        }
        self.put_user(&set.name, &user);
        Ok(())
    }

    /// Whether that is new.
    fn grant_role(&mut self, grant: &UserRole) -> Result<bool, Failure> {
        let mut user = self.user(&grant.user)?;
        if grant.role != ROOT {
            self.role(&grant.role)?;
        }
        let Err(at) = user.roles.binary_search(&grant.role) else { return Ok(false) };
        user.roles.insert(at, grant.role.clone());
        self.put_user(&grant.user, &user);
        Ok(true)
    }

    fn revoke_role(&mut self, revoke: &UserRole, state: &AccessState) -> Result<(), Failure> {
        if state.enabled && revoke.user == ROOT && revoke.role == ROOT {
            return Err(Refusal::InvalidManagement.into());
        }
        let mut user = self.user(&revoke.user)?;
        let at = user.roles.binary_search(&revoke.role).map_err(|_absent| Refusal::RoleNotGranted)?;
        user.roles.remove(at);
        self.put_user(&revoke.user, &user);
        Ok(())
    }

    fn role_add(&mut self, name: &str) -> Result<(), Failure> {
        if name.is_empty() {
            return Err(Refusal::RoleEmpty.into());
        }
        if access::role(self.state, name)?.is_some() {
            return Err(Refusal::RoleExists.into());
        }
        self.put_role(name, &Role::default());
        Ok(())
    }

    /// Whoever had it has it no more.
    fn role_delete(&mut self, name: &str, state: &AccessState) -> Result<(), Failure> {
        if state.enabled && name == ROOT {
            return Err(Refusal::InvalidManagement.into());
        }
        self.role(name)?;
        self.state.delete(Family::Meta, role_key(name));
        for (user_name, mut user) in access::users(self.state)? {
            if let Some(at) = user.roles.iter().position(|role| role == name) {
                user.roles.remove(at);
                self.put_user(&user_name, &user);
            }
        }
        Ok(())
    }

    fn grant_permission(&mut self, grant: &RolePermission) -> Result<(), Failure> {
        let permission = grant.permission.clone().ok_or(Refusal::PermissionNotGiven)?;
        if !access::is_range(&permission) {
            return Err(Refusal::InvalidManagement.into());
        }
        let mut role = self.role(&grant.role)?;
        match role.permissions.iter_mut().find(|given| is_of_same_range(given, &permission)) {
            Some(given) => *given = permission,
            None => {
                let at = role.permissions.partition_point(|given| given.key <= permission.key);
                role.permissions.insert(at, permission);
            }
        }
        self.put_role(&grant.role, &role);
        Ok(())
    }

    fn revoke_permission(&mut self, revoke: &RolePermission) -> Result<(), Failure> {
        let permission = revoke.permission.clone().unwrap_or_default();
        let mut role = self.role(&revoke.role)?;
        let at = role.permissions.iter().position(|given| is_of_same_range(given, &permission));
        role.permissions.remove(at.ok_or(Refusal::PermissionNotGranted)?);
        self.put_role(&revoke.role, &role);
        Ok(())
    }
}

fn is_of_same_range(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.range_end == other.range_end
}
