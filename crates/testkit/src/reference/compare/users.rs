//! Compares users, roles and permissions with those of the reference model.
use super::{Compared, same};
use crate::{
    quoted::Quoted,
    reference::{Auth, User},
};
use detcd_core::auth::Table;
use detcd_proto::authpb::{Permission, permission::Type};

pub(super) fn compare_table(model: &Auth, table: &Table) -> Compared {
    let users = table.users().map(|(_, user)| user.record().clone());
    let roles = table.roles().map(|(_, role)| role.record().clone());
    compare(model, &Auth::stored(table.is_enabled(), table.revision(), users, roles))
}

pub(super) fn compare(model: &Auth, member: &Auth) -> Compared {
    let state = |auth: &Auth| if auth.is_enabled { "enabled" } else { "disabled" };
    same(|| "authentication".into(), state(model), state(member))?;
    if model.users != member.users {
        for name in model.users.keys().chain(member.users.keys()) {
            let told = |auth: &Auth| auth.users.get(name).map_or("missing".into(), told_user);
            same(|| format!("user {name:?}"), told(model), told(member))?;
        }
    }
    if model.roles != member.roles {
        for name in model.roles.keys().chain(member.roles.keys()) {
            let told = |auth: &Auth| auth.roles.get(name).map_or("missing".into(), |held| told_role(held));
            same(|| format!("role {name:?}"), told(model), told(member))?;
        }
    }
    same(|| "the auth revision".into(), model.revision, member.revision)
}

fn told_user(User { password, has_no_password, roles }: &User) -> String {
    let password = if *has_no_password { "no password".into() } else { format!("hash {}", Quoted(password)) };
    format!("one with the roles [{}] ({password})", roles.join(" "))
}

fn told_role(permissions: &[Permission]) -> String {
    let told = |held: &Permission| {
        let kind = Type::try_from(held.perm_type).map_or("UNKNOWN", |kind| kind.as_str_name());
        let end =
            if held.range_end.is_empty() { String::new() } else { format!("..{}", Quoted(&held.range_end)) };
        format!("{kind} {}{end}", Quoted(&held.key))
    };
    format!("one with [{}]", permissions.iter().map(told).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_role_that_only_the_member_has_is_told() {
        let mut table = Table::default();
        assert_eq!(compare_table(&Auth::default(), &table), Ok(()));
        assert_eq!(table.add_user("ann", Bytes::new(), None), Ok(()));
        let mut model = Auth { revision: 2, ..Auth::default() };
        model.users.insert("ann".into(), User::default());
        assert_eq!(compare_table(&model, &table), Ok(()));

        assert_eq!(table.grant_role("ann", "root"), Ok(()));
        let found = compare_table(&model, &table).expect_err("the roles differ").to_string();
        assert!(found.starts_with("user \"ann\" is one with the roles [root]"), "{found}");
    }
}
