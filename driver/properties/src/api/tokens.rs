//! Logins with each token provider, and the expiry of tokens.
use super::{
    calls,
    rig::{Check, Node, Rig, ensure, ensure_eq, varied},
};
use detcd_core::{ClientError, Span, auth::Principal};
use detcd_driver::{AuthSettings, Caller, TokenProvider, TokenSigner};
use detcd_proto::{
    authpb::UserAddOptions,
    etcdserverpb::{self as pb, request_op::Request},
};
use detcd_runtime_sim::{Rng, wall_nanos};
use detcd_testkit::{
    property::Property,
    requests::{get, get_all, message, put, txn},
};
use futures_util::future::join;
use std::sync::Arc;

pub const PROPERTY: Property = Property {
    name: "tokens",
    rule: "a token names its user until it expires, and no call accepts it afterwards",
    share: 15,
    expected: &["tokens: a simple token expires", "tokens: a signed token expires"],
    play: |context| Rig::play(context, 1, play),
};

const ROOT: &str = "root";
const PASSWORD_BYTES_MAX: usize = 72;

/// Tokens with the claims of a JWT and no signature: cryptography belongs to the runtime.
struct Claims {
    ttl: Span,
}

impl TokenSigner for Claims {
    fn sign(&self, principal: &Principal, now_secs: u64) -> Result<String, ClientError> {
        Ok(format!("{}/{}/{}", principal.name, principal.revision, now_secs + self.ttl.as_secs()))
    }

    fn verify(&self, token: &str, now_secs: u64) -> Option<Principal> {
        let [name, revision, expiry] = Vec::from_iter(token.split('/'))[..] else { return None };
        (now_secs < expiry.parse().ok()?)
            .then_some(Principal { name: name.into(), revision: revision.parse().ok()? })
    }
}

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let ttl = Span::secs(rng.between(60, 3_600));
    let tokens = match rng.below(5) {
        0 => TokenProvider::None,
        1 | 2 => TokenProvider::Simple { ttl },
        _ => TokenProvider::Signed(Arc::new(Claims { ttl })),
    };
    let bcrypt_cost = rng.between(4, 31) as u32;
    rig.enter(|world| world.overrides.auth = AuthSettings { tokens: tokens.clone(), bcrypt_cost });
    let node = rig.boot(0, &rig.config(1)).await?.with_caller(Caller::default().with_common_name(ROOT));
    ensure_eq("the user of a certificate", node.user_name().as_deref(), Some(ROOT))?;
    enable_auth(rig, &node, bcrypt_cost).await?;
    check_maintenance_needs_root(&node).await?;
    let expired = match tokens {
        TokenProvider::None => {
            ensure_eq(
                "a login without a provider",
                log_in(&node, ROOT, password()).await,
                Err(ClientError::AuthFailed),
            )?;
            "token.1".to_owned()
        }
        TokenProvider::Simple { .. } => expire_simple(rig, &node, ttl, rng).await?,
        TokenProvider::Signed(_) => expire_signed(rig, &node, ttl).await?,
    };
    for token in ["", "token", "token.", "token.0", "token.+1", "token.99999", &expired] {
        check_token(&node, token, false).await?;
    }
    calls::sweep(
        rig,
        &with_token(&node, &expired),
        &format!("with an expired token ({tokens:?})"),
        |call, error| {
            call.method == "authenticate"
                || error.is_some_and(|error| error.message() == ClientError::InvalidAuthToken.text())
        },
    )
    .await?;
    if let TokenProvider::Simple { .. } = tokens {
        let (status, ()) = join(with_token(&node, "token.99999").status(), node.stop()).await;
        ensure_eq(
            "a call that awaits its token's entry at shutdown",
            status.err(),
            Some(ClientError::Stopped),
        )?;
    }
    Ok(())
}

async fn enable_auth(rig: &Rig, node: &Node, bcrypt_cost: u32) -> Check {
    let add = |name: &str, password: String| {
        let options = Some(UserAddOptions { no_password: password.is_empty() });
        node.user_add(message!(pb::AuthUserAddRequest { name: name.into(), password, options }))
    };
    ensure_eq(
        "a long password",
        add(ROOT, password() + "p").await.err(),
        Some(ClientError::PasswordTooLong),
    )?;
    add(ROOT, "initial".into()).await?;
    add("machine", String::new()).await?;
    let stored = node.latest().view.auth.user(ROOT).map(|user| user.password_hash().clone());
    ensure_eq("the stored hash", stored, Some(format!("sim${bcrypt_cost}$initial").into()))?;
    let hashed_password = detcd_core::auth::base64::encode(format!("sim$4${}", password()).as_bytes());
    node.user_change_password(message!(pb::AuthUserChangePasswordRequest {
        name: ROOT.into(),
        hashed_password
    }))
    .await?;
    add("longest", password()).await?;
    node.user_grant_role(pb::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() }).await?;
    ensure_eq(
        "a login without auth",
        log_in(node, ROOT, password()).await,
        Err(ClientError::AuthNotEnabled),
    )?;
    node.auth_enable(Default::default()).await?;
    ensure_eq(
        "a login without a password",
        log_in(node, "machine", password()).await,
        Err(ClientError::NoPasswordUser),
    )?;
    ensure_eq(
        "a login with an old password",
        log_in(node, ROOT, "initial".into()).await,
        Err(ClientError::AuthFailed),
    )?;
    rig.ensure_logged(0, "Warn invalid authentication was requested")
}

async fn check_maintenance_needs_root(node: &Node) -> Check {
    let user = node.with_caller(Caller::default().with_common_name("machine"));
    for (method, error) in [
        ("Compact", user.compact(Default::default()).await.err()),
        ("Snapshot", user.snapshot().await.err()),
        ("Defragment", user.defragment().await.err()),
        ("MoveLeader", user.move_leader(Default::default()).await.err()),
        ("Downgrade", user.downgrade(Default::default()).await.err()),
        ("HashKV", user.hash_kv(Default::default()).await.err()),
        ("Hash", user.hash().await.err()),
    ] {
        let is_denied = error.is_some_and(|error| error.message().contains("permission denied"));
        ensure_eq(format_args!("{method} is denied to a user without a role"), is_denied, true)?;
    }
    Ok(())
}

/// Each use extends a simple token. The clock jumps to the nanoseconds around an expiry. Returns an expired token.
async fn expire_simple(rig: &Rig, node: &Node, ttl: Span, rng: &mut Rng) -> Check<String> {
    let now = || rig.enter(|world| world.clock_of(0).read(world.now()));
    let mut tokens = Vec::new();
    for _ in 0..5 {
        // bcrypt ignores the surplus of a long password.
        let token = log_in(node, ROOT, password() + *rng.pick(&["", "é", "surplus"])).await?;
        let (letters, index) = token.split_once('.').ok_or("a simple token has no index")?;
        ensure(
            "a token has 16 letters",
            letters.len() == 16 && letters.bytes().all(|byte| byte.is_ascii_alphabetic()),
        )?;
        let applied = node.latest().raft_status.applied;
        ensure_eq("the index in a token", index.parse(), Ok(applied - 1))?;
        // Before 3.5.3, etcd names the assigning entry itself.
        for spelling in [format!("Bearer {token}"), format!("{letters}.{applied}")] {
            check_token(node, &spelling, true).await?;
        }
        tokens.push((token, now() + ttl));
        for (token, expiry) in tokens.iter_mut().rev() {
            let left = expiry.0.saturating_sub(now().0);
            rig.skip(0, Span(*rng.pick(&[0, left / 2, left / 2, left.saturating_sub(1), left])));
            check_token(node, token, now() < *expiry).await?;
            if now() < *expiry {
                *expiry = now() + ttl;
            }
        }
    }
    check_sweeps(rig, node, ttl, rng).await?;
    rig.skip(0, ttl);
    rig.count("tokens: a simple token expires");
    Ok(tokens.swap_remove(rng.index(tokens.len())).0)
}

/// Unused tokens are freed within two TTLs. A sweep visits all tokens, so at most one login per TTL may sweep.
async fn check_sweeps(rig: &Rig, node: &Node, ttl: Span, rng: &mut Rng) -> Check {
    let (logins_per_ttl, mut sweeps) = (rng.between(2, 3), 0);
    for _ in 0..4 * logins_per_ttl {
        let before = node.stored_tokens();
        rig.skip(0, Span(ttl.0 / logins_per_ttl));
        log_in(node, ROOT, password()).await?;
        sweeps += u64::from(node.stored_tokens() <= before);
    }
    ensure("expired tokens are freed", node.stored_tokens() as u64 <= 2 * logins_per_ttl)?;
    ensure(format_args!("four TTLs have at most four sweeps, not {sweeps}"), sweeps <= 4)
}

/// A signed token is bound to its auth revision, and expires by the wall clock.
async fn expire_signed(rig: &Rig, node: &Node, ttl: Span) -> Check<String> {
    let token = log_in(node, ROOT, password()).await?;
    let now_secs = Span(rig.enter(|world| wall_nanos(world, 0))).as_secs();
    let principal = Principal { name: ROOT.into(), revision: node.latest().view.auth.revision() };
    ensure_eq("the claims", &token, &Claims { ttl }.sign(&principal, now_secs)?)?;
    let user = with_token(node, &token);
    user.put(put(0, 1)).await?;
    user.role_add(pb::AuthRoleAddRequest { name: "role".into() }).await?;
    // A token has a later revision if an older snapshot was restored.
    let later =
        Claims { ttl }.sign(&Principal { revision: principal.revision + 2, ..principal }, now_secs)?;
    let error = Some(ClientError::AuthOldRevision);
    ensure_eq("a write with an old auth revision", &user.put(put(0, 1)).await.err(), &error)?;
    for user in [user, with_token(node, &later)] {
        let errors = [
            user.range(get(0)).await.err(),
            user.range_stream(get_all()).await.err(),
            user.txn(txn([Request::RequestRange(get(0))])).await.err(),
        ];
        ensure_eq("reads with another auth revision", errors.each_ref(), [&error; 3])?;
    }
    for _ in 0..2 {
        check_token(node, &token, true).await?;
        rig.enter(|world| world.set_clock(0, |clock, _| clock.step_wall(ttl.0 as i64 / 2)));
    }
    rig.count("tokens: a signed token expires");
    Ok(token)
}

async fn check_token(node: &Node, token: &str, is_valid: bool) -> Check {
    let user = with_token(node, token);
    let expected =
        if is_valid { (None, Some(ROOT.to_owned())) } else { (Some(ClientError::InvalidAuthToken), None) };
    ensure_eq(
        format_args!("the error and the user of `{token}`"),
        (user.status().await.err(), user.user_name()),
        expected,
    )
}

/// The caller has root's certificate too, which must not rescue an invalid token.
fn with_token(node: &Node, token: &str) -> Node {
    node.with_caller(varied("with_caller.caller", Caller::with_token(token).with_common_name(ROOT)))
}

pub async fn log_in(node: &Node, name: &str, password: String) -> Result<String, ClientError> {
    Ok(node.authenticate(pb::AuthenticateRequest { name: name.into(), password }).await?.token)
}

fn password() -> String {
    "p".repeat(PASSWORD_BYTES_MAX)
}
