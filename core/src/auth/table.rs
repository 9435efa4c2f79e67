//! The replicated table of users and roles. Every operation validates in etcd's order, and increments the auth revision
//! if it changed something.
use super::{ROOT, ranges::Ranges};
use crate::{
    ClientError, KeyRange,
    saved::{Reader, Saved, SavedStateError, Writer},
    store::tree::{Counted, Tree},
};
use alloc::{
    string::{String, ToString},
    vec::Vec,
};
use bytes::Bytes;
use detcd_proto::authpb::{self, Permission, UserAddOptions, permission};

#[derive(Clone, Debug)]
pub struct Table {
    is_enabled: bool,
    /// The auth revision. Users that authenticated at an earlier revision must authenticate again.
    revision: u64,
    users: Tree<Bytes, User>,
    roles: Tree<Bytes, Role>,
}

/// A stored user. Its roles are sorted by name.
#[derive(Clone, Debug, PartialEq)]
pub struct User(authpb::User);

/// A stored role, with the readable and writable key ranges derived from its permissions.
#[derive(Clone, Debug, PartialEq)]
pub struct Role {
    record: authpb::Role,
    pub(super) read: Ranges,
    pub(super) write: Ranges,
}

impl Counted for User {}
impl Counted for Role {}

impl User {
    pub fn roles(&self) -> &[String] {
        &self.0.roles
    }

    pub fn is_root(&self) -> bool {
        self.search_role(ROOT).is_ok()
    }

    /// The bcrypt hash as text; empty if the user cannot log in by password.
    pub fn password_hash(&self) -> &Bytes {
        &self.0.password
    }

    /// The user can only log in by certificate.
    pub fn has_no_password(&self) -> bool {
        self.0.options.is_some_and(|options| options.no_password)
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.search_role(role).is_ok()
    }

    pub fn record(&self) -> &authpb::User {
        &self.0
    }

    fn search_role(&self, role: &str) -> Result<usize, usize> {
        self.0.roles.binary_search_by(|existing| existing.as_str().cmp(role))
    }
}

impl Role {
    fn new(record: authpb::Role) -> Role {
        let ranges_for = |kind: permission::Type| {
            let both = permission::Type::Readwrite;
            let grants_access = move |permission: &&Permission| {
                permission.perm_type == i32::from(kind) || permission.perm_type == i32::from(both)
            };
            let range =
                |permission: &Permission| KeyRange::new(permission.key.clone(), permission.range_end.clone());
            Ranges::from_ranges(record.key_permission.iter().filter(grants_access).map(range))
        };
        let (read, write) = (ranges_for(permission::Type::Read), ranges_for(permission::Type::Write));
        Role { record, read, write }
    }

    pub fn record(&self) -> &authpb::Role {
        &self.record
    }

    /// The role's permissions, sorted by key.
    pub fn permissions(&self) -> &[Permission] {
        &self.record.key_permission
    }
}

impl Default for Table {
    fn default() -> Table {
        Table { is_enabled: false, revision: 1, users: Tree::new(), roles: Tree::new() }
    }
}

impl Table {
    pub fn from_records(
        is_enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = authpb::User>,
        roles: impl IntoIterator<Item = authpb::Role>,
    ) -> Table {
        let user = |mut user: authpb::User| {
            user.roles.sort_unstable();
            (user.name.clone(), User(user))
        };
        let role = |mut role: authpb::Role| {
            role.key_permission.sort_by(|a, b| a.key.cmp(&b.key));
            (role.name.clone(), Role::new(role))
        };
        Table {
            is_enabled,
            revision,
            users: users.into_iter().map(user).collect(),
            roles: roles.into_iter().map(role).collect(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name.as_bytes())
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name.as_bytes())
    }

    /// All users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&Bytes, &User)> {
        self.users.iter()
    }

    /// All roles, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = (&Bytes, &Role)> {
        self.roles.iter()
    }

    fn increment_revision(&mut self) {
        self.revision += 1;
    }

    /// For `SeededBug::AuthNotReplayedEqually`: increments the auth revision as if the last change had been applied
    /// twice.
    pub fn count_last_change_again(&mut self) {
        // Not simulated: only the seeded bug `AuthNotReplayedEqually` calls this function.
        if self.is_enabled {
            self.increment_revision();
        }
    }

    /// For `SeededBug::DeletedRoleStaysWithUsers`: undoes the changes of users since `before`.
    pub(crate) fn revert_users_to(&mut self, before: Table) {
        // Not simulated: only a seeded bug calls this function.
        self.users = before.users;
    }

    /// For `SeededBug::RevokedRangeStays`: undoes the changes of roles since `before`.
    pub(crate) fn revert_roles_to(&mut self, before: Table) {
        // Not simulated: only a seeded bug calls this function.
        self.roles = before.roles;
    }

    pub fn enable(&mut self) -> Result<(), ClientError> {
        if self.is_enabled {
            return Ok(());
        }
        let root = self.user(ROOT).ok_or(ClientError::RootUserNotExist)?;
        if !root.is_root() {
            return Err(ClientError::RootRoleNotExist);
        }
        self.is_enabled = true;
        Ok(())
    }

    /// Disables authentication, and returns whether it was enabled.
    pub fn disable(&mut self) -> bool {
        let was_enabled = core::mem::take(&mut self.is_enabled);
        if was_enabled {
            self.increment_revision();
        }
        was_enabled
    }

    /// `password` is the bcrypt hash.
    pub fn add_user(
        &mut self,
        name: &str,
        password: Bytes,
        options: Option<UserAddOptions>,
    ) -> Result<(), ClientError> {
        // Not simulated: a rejected name; `State::add_user` has made the same check.
        self.require_new_user(name)?;
        let name = Bytes::copy_from_slice(name.as_bytes());
        let options = Some(options.unwrap_or_default());
        let user = authpb::User { name: name.clone(), password, roles: Vec::new(), options };
        self.users.insert(name, User(user));
        self.increment_revision();
        Ok(())
    }

    pub fn require_new_user(&self, name: &str) -> Result<(), ClientError> {
        if name.is_empty() {
            Err(ClientError::UserEmpty)
        } else if self.user(name).is_some() {
            Err(ClientError::UserAlreadyExist)
        } else {
            Ok(())
        }
    }

    pub fn delete_user(&mut self, name: &str) -> Result<(), ClientError> {
        if self.is_enabled && name == ROOT {
            return Err(ClientError::InvalidAuthMgmt);
        }
        self.users.remove(name.as_bytes()).ok_or(ClientError::UserNotFound)?;
        self.increment_revision();
        Ok(())
    }

    /// `password` is the bcrypt hash; ignored for users without password.
    pub fn change_password(&mut self, name: &str, password: Bytes) -> Result<(), ClientError> {
        let changed = self.users.edit(name.as_bytes(), |user| {
            user.0.password = if user.has_no_password() { Bytes::new() } else { password };
        });
        // Not simulated: an unknown user; `State::change_password` has looked the user up.
        changed.ok_or(ClientError::UserNotFound)?;
        self.increment_revision();
        Ok(())
    }

    /// Granting a role twice is neither an error nor a change.
    pub fn grant_role(&mut self, name: &str, role: &str) -> Result<(), ClientError> {
        let user = self.user(name).ok_or(ClientError::UserNotFound)?;
        if role != ROOT && self.role(role).is_none() {
            return Err(ClientError::RoleNotFound);
        }
        if let Err(place) = user.search_role(role) {
            self.users.edit(name.as_bytes(), |user| user.0.roles.insert(place, role.to_string()));
            self.increment_revision();
        }
        Ok(())
    }

    pub fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), ClientError> {
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(ClientError::InvalidAuthMgmt);
        }
        let user = self.user(name).ok_or(ClientError::UserNotFound)?;
        let place = user.search_role(role).map_err(|_| ClientError::RoleNotGranted)?;
        self.users.edit(name.as_bytes(), |user| user.0.roles.remove(place));
        self.increment_revision();
        Ok(())
    }

    pub fn add_role(&mut self, name: &str) -> Result<(), ClientError> {
        if name.is_empty() {
            return Err(ClientError::RoleEmpty);
        }
        if self.role(name).is_some() {
            return Err(ClientError::RoleAlreadyExist);
        }
        let name = Bytes::copy_from_slice(name.as_bytes());
        let record = authpb::Role { name: name.clone(), key_permission: Vec::new() };
        self.roles.insert(name, Role::new(record));
        self.increment_revision();
        Ok(())
    }

    /// Deletes the role and revokes it from all users.
    pub fn delete_role(&mut self, name: &str) -> Result<(), ClientError> {
        if self.is_enabled && name == ROOT {
            return Err(ClientError::InvalidAuthMgmt);
        }
        self.roles.remove(name.as_bytes()).ok_or(ClientError::RoleNotFound)?;
        let holders: Vec<Bytes> =
            self.users.iter().filter(|(_, user)| user.has_role(name)).map(|(name, _)| name.clone()).collect();
        for holder in holders {
            self.users.edit(&holder[..], |user| user.0.roles.retain(|role| role != name));
        }
        self.increment_revision();
        Ok(())
    }

    /// As in etcd, an existing permission for the same range is replaced only if it is the role's first permission with
    /// that start key.
    pub fn grant_permission(
        &mut self,
        role: &str,
        permission: Option<Permission>,
    ) -> Result<(), ClientError> {
        let permission = permission.ok_or(ClientError::PermissionNotGiven)?;
        if permission.key.is_empty()
            || KeyRange::new(permission.key.clone(), permission.range_end.clone()).is_empty()
        {
            return Err(ClientError::InvalidAuthMgmt);
        }
        let role = self.role(role).ok_or(ClientError::RoleNotFound)?;
        let mut record = role.record.clone();
        let existing = &mut record.key_permission;
        let first = existing.partition_point(|other| other.key < permission.key);
        match existing.get_mut(first) {
            Some(other) if other.key == permission.key && other.range_end == permission.range_end => {
                other.perm_type = permission.perm_type;
            }
            _ => {
                let insert_at = existing.partition_point(|other| other.key <= permission.key);
                existing.insert(insert_at, permission);
            }
        }
        self.replace_role(record);
        Ok(())
    }

    pub fn revoke_permission(&mut self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), ClientError> {
        let role = self.role(role).ok_or(ClientError::RoleNotFound)?;
        let mut record = role.record.clone();
        let before = record.key_permission.len();
        record.key_permission.retain(|existing| existing.key != key || existing.range_end != range_end);
        if record.key_permission.len() == before {
            return Err(ClientError::PermissionNotGranted);
        }
        self.replace_role(record);
        Ok(())
    }

    fn replace_role(&mut self, record: authpb::Role) {
        self.roles.insert(record.name.clone(), Role::new(record));
        self.increment_revision();
    }
}

crate::saved::saved!(struct Table { is_enabled, revision, users, roles });

impl Saved for User {
    fn save(&self, to: &mut Writer<'_>) {
        if to.has_real_values() {
            self.0.save(to);
        } else {
            authpb::User { password: Bytes::new(), ..self.0.clone() }.save(to);
        }
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Saved::load(from).map(User)
    }
}

impl Saved for Role {
    fn save(&self, to: &mut Writer<'_>) {
        self.record.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Saved::load(from).map(Role::new)
    }
}
