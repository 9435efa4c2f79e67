//! Users, roles and tokens, as log entries change them.
use super::Unmodelled;
use bytes::Bytes;
use detcd_proto::{
    authpb::{self, Permission},
    etcdserverpb::InternalRaftRequest,
};
use std::collections::BTreeMap;

/// The name of the user and of the role that may do everything.
pub(super) const ROOT: &str = "root";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct User {
    /// The hash of the password.
    pub password: Bytes,
    pub has_no_password: bool,
    /// Ascending.
    pub roles: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    pub is_enabled: bool,
    pub revision: u64,
    pub users: BTreeMap<String, User>,
    /// The permissions of each role, ascending by key.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// The user of each simple token that the log has not dropped. A member may forget a token sooner.
    pub tokens: BTreeMap<String, String>,
}

impl Default for Auth {
    fn default() -> Auth {
        Auth::stored(false, 1, [], [])
    }
}

impl Auth {
    /// The state with these records. Tokens are never stored.
    pub fn stored(
        is_enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = authpb::User>,
        roles: impl IntoIterator<Item = authpb::Role>,
    ) -> Auth {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let user = |authpb::User { name, password, roles, options }| {
            let has_no_password = options.is_some_and(|options| options.no_password);
            (text(&name), User { password, has_no_password, roles })
        };
        let users = users.into_iter().map(user).collect();
        let roles = roles.into_iter().map(|role| (text(&role.name), role.key_permission)).collect();
        Auth { is_enabled, revision, users, roles, tokens: BTreeMap::new() }
    }

    /// Applies the entry at `index` if it is a login or a change of users and roles. `caller` is the user in its header.
    pub(super) fn apply(
        &mut self,
        index: u64,
        caller: &str,
        request: &InternalRaftRequest,
    ) -> Result<(), Unmodelled> {
        let added = request.auth_user_add.as_ref().map(|add| &add.password);
        let changed = request.auth_user_change_password.as_ref().map(|change| &change.password);
        if added.or(changed).is_some_and(|clear| !clear.is_empty()) {
            return Err(Unmodelled);
        }
        if let Some(login) = &request.authenticate {
            let can_log_in = self.users.get(&login.name).is_some_and(|user| !user.has_no_password);
            if self.is_enabled && can_log_in {
                let token = format!("{}.{}", login.simple_token, index.saturating_sub(1));
                self.tokens.insert(token, login.name.clone());
            }
        } else if self.is_enabled && !self.is_root(caller) {
            // Every other change needs the role root.
        } else if request.auth_enable.is_some() {
            self.is_enabled |= self.is_root(ROOT);
        } else if self
            .change_user(request)
            .or_else(|| self.change_role(request))
            .or_else(|| self.disable(request))
            .is_some()
        {
            self.revision += 1;
        }
        Ok(())
    }

    pub fn is_root(&self, user: &str) -> bool {
        self.holds(user, ROOT)
    }

    pub fn holds(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.iter().any(|held| held == role))
    }

    /// Whether the user or role of this name must stay.
    pub(super) fn is_protected(&self, name: &str) -> bool {
        self.is_enabled && name == ROOT
    }

    /// Returns `None` if nothing changes, like the two functions below.
    fn disable(&mut self, request: &InternalRaftRequest) -> Option<()> {
        require(request.auth_disable.is_some() && self.is_enabled)?;
        self.is_enabled = false;
        self.tokens.clear();
        Some(())
    }

    fn change_user(&mut self, request: &InternalRaftRequest) -> Option<()> {
        if let Some(add) = &request.auth_user_add {
            require(!add.name.is_empty() && !self.users.contains_key(&add.name))?;
            let has_no_password = add.options.is_some_and(|options| options.no_password);
            let password = if has_no_password { Bytes::new() } else { from_base64(&add.hashed_password)? };
            self.users.insert(add.name.clone(), User { password, has_no_password, roles: Vec::new() });
        } else if let Some(delete) = &request.auth_user_delete {
            require(!self.is_protected(&delete.name))?;
            self.users.remove(&delete.name)?;
            self.tokens.retain(|_, user| *user != delete.name);
        } else if let Some(change) = &request.auth_user_change_password {
            let user = self.users.get_mut(&change.name)?;
            if !user.has_no_password {
                user.password = from_base64(&change.hashed_password)?;
            }
            self.tokens.retain(|_, user| *user != change.name);
        } else if let Some(grant) = &request.auth_user_grant_role {
            // The role root need not exist.
            require(grant.role == ROOT || self.roles.contains_key(&grant.role))?;
            require(!self.holds(&grant.user, &grant.role))?;
            let roles = &mut self.users.get_mut(&grant.user)?.roles;
            roles.push(grant.role.clone());
            roles.sort();
        } else {
            let revoke = request.auth_user_revoke_role.as_ref()?;
            require(!(self.is_protected(&revoke.name) && revoke.role == ROOT))?;
            require(self.holds(&revoke.name, &revoke.role))?;
            self.users.get_mut(&revoke.name)?.roles.retain(|role| *role != revoke.role);
        }
        Some(())
    }

    fn change_role(&mut self, request: &InternalRaftRequest) -> Option<()> {
        if let Some(add) = &request.auth_role_add {
            require(!add.name.is_empty() && !self.roles.contains_key(&add.name))?;
            self.roles.insert(add.name.clone(), Vec::new());
        } else if let Some(delete) = &request.auth_role_delete {
            require(!self.is_protected(&delete.role))?;
            self.roles.remove(&delete.role)?;
            self.users.values_mut().for_each(|user| user.roles.retain(|role| *role != delete.role));
        } else if let Some(grant) = &request.auth_role_grant_permission {
            let new = grant.perm.as_ref()?;
            require(
                !new.key.is_empty() && (matches!(new.range_end[..], [] | [0]) || new.key < new.range_end),
            )?;
            let held = self.roles.get_mut(&grant.name)?;
            // etcd looks only at the first permission with this key, so an interval can be listed twice.
            match held.iter_mut().find(|old| old.key == new.key) {
                Some(old) if old.range_end == new.range_end => old.perm_type = new.perm_type,
                _ => held.push(new.clone()),
            }
            held.sort_by(|one, other| one.key.cmp(&other.key));
        } else {
            let revoke = request.auth_role_revoke_permission.as_ref()?;
            let is_named = |held: &Permission| held.key == revoke.key && held.range_end == revoke.range_end;
            let held = self.roles.get_mut(&revoke.role)?;
            require(held.iter().any(is_named))?;
            held.retain(|held| !is_named(held));
        }
        Some(())
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// The hash of a password, which log entries hold in base64.
pub fn from_base64(text: &str) -> Option<Bytes> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    require(text.len().is_multiple_of(4))?;
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_usize, 0);
    for letter in text.trim_end_matches('=').bytes() {
        bits = (bits & 0xff) << 6 | DIGITS.iter().position(|digit| *digit == letter)?;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    Some(bytes.into())
}
