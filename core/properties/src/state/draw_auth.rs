//! Random requests about users and roles.
use super::Draw;
use detcd_core::auth::{ROOT, base64};
use detcd_proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb::{self as pb, InternalRaftRequest},
};

/// A request whose `$field` is this message, with defaults for the fields that are not given.
macro_rules! request {
    ($field:ident $(, $name:ident: $value:expr)*) => {{
        let mut request = InternalRaftRequest { $field: Some(Box::default()), ..Default::default() };
        request.id = 1;
        $(request.$field.get_or_insert_default().$name = $value;)*
        request
    }};
}

/// Users and roles have the same names.
fn names() -> [String; 3] {
    ["ann".into(), "ann".repeat(100), ROOT.into()]
}

impl Draw<'_> {
    fn name(&mut self) -> String {
        match self.rng.below(12) {
            0 => String::new(),
            1 => "bob".into(),
            _ => self.rng.pick(&names()).clone(),
        }
    }

    pub fn header(&mut self, root_permille: u64) -> pb::RequestHeader {
        let username = if self.rng.permille(root_permille) { ROOT.into() } else { self.name() };
        let current = self.model.auth.revision;
        let auth_revision =
            if self.rng.permille(100) { *self.rng.pick(&[0, current - 1, current + 1]) } else { current };
        pb::RequestHeader { id: self.rng.between(1, 1_000), username, auth_revision }
    }

    fn permission(&mut self) -> Permission {
        let (key, range_end) = self.interval();
        Permission { perm_type: self.number(4).min(2), key, range_end }
    }

    /// Enables authentication, for users whose roles overlap.
    pub fn auth_setup(&mut self) -> Vec<InternalRaftRequest> {
        let mut requests = Vec::new();
        for name in names() {
            requests.extend([
                request!(auth_user_add, name: name.clone()),
                request!(auth_role_add, name: name.clone()),
            ]);
            requests.extend(
                [name.clone(), "ann".into()]
                    .map(|role| request!(auth_user_grant_role, user: name.clone(), role: role)),
            );
            requests.extend((0..3).map(
                |_| request!(auth_role_grant_permission, name: name.clone(), perm: Some(self.permission())),
            ));
        }
        requests.push(request!(auth_enable));
        requests
    }

    pub fn auth_request(&mut self) -> InternalRaftRequest {
        self.invalid_permille = 50;
        let (name, role, permission) = (self.name(), self.name(), self.permission());
        self.invalid_permille = 0;
        let hash = match self.rng.below(8) {
            0 => "short".into(),
            1 => "bad!".into(),
            _ => base64::encode(&self.several(5, |draw| draw.number(256) as u8)),
        };
        let request = match self.rng.below(26) {
            0..=2 => {
                let options = self.rng.permille(800).then(|| UserAddOptions { no_password: self.rng.coin() });
                request!(auth_user_add, name: name, hashed_password: hash, options: options)
            }
            3 => request!(auth_user_delete, name: name),
            4 | 5 => request!(auth_user_change_password, name: name, hashed_password: hash),
            6 | 7 => request!(auth_user_grant_role, user: name, role: role),
            8 => request!(auth_user_revoke_role, name: name, role: role),
            9 => request!(auth_user_get, name: name),
            10 => request!(auth_user_list),
            11 | 12 => request!(auth_role_add, name: role),
            13 => request!(auth_role_delete, role: role),
            14..=16 => {
                request!(auth_role_grant_permission, name: role, perm: self.rng.permille(900).then_some(permission))
            }
            17 => {
                let held = self.model.auth.roles.get(&role).and_then(|held| held.get(self.rng.index(4)));
                let Permission { key, range_end, .. } = held.cloned().unwrap_or(permission);
                request!(auth_role_revoke_permission, role: role, key: key, range_end: range_end)
            }
            18 => request!(auth_role_get, role: role),
            19 => request!(auth_role_list),
            20 => request!(auth_status),
            21 | 22 => {
                request!(authenticate, name: name, simple_token: (*self.rng.pick(&["", "token"])).into())
            }
            23 => request!(auth_disable),
            _ => request!(auth_enable),
        };
        InternalRaftRequest { header: Some(self.header(600)), ..request }
    }
}
