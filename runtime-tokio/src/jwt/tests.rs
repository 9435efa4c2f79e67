use super::*;

macro_rules! file {
    ($name:literal) => {
        &include_bytes!(concat!("testdata/", $name))[..]
    };
}

const SECRET: &[u8] = b"a shared secret of some length";
const TTL: Duration = Duration::from_secs(300);
const NOW: u64 = 1_800_000_000;

fn keys(method: Method) -> (Option<&'static [u8]>, &'static [u8]) {
    match method {
        Method::Hs256 | Method::Hs384 | Method::Hs512 => (None, SECRET),
        Method::Rs256 | Method::Rs384 | Method::Rs512 => (Some(file!("rsa.pub.pem")), file!("rsa-pkcs1.pem")),
        Method::Ps256 | Method::Ps384 | Method::Ps512 => (Some(file!("rsa.pub.pem")), file!("rsa.pem")),
        Method::Es256 => (Some(file!("p256.pub.pem")), file!("p256.pem")),
        Method::Es384 => (Some(file!("p384.pub.pem")), file!("p384.pem")),
        Method::Es512 => (Some(file!("p521.pub.pem")), file!("p521.pem")),
        Method::EdDsa => (Some(file!("ed25519.pub.pem")), file!("ed25519.pem")),
    }
}

fn jwt(method: Method) -> Jwt {
    let (public, private) = keys(method);
    Jwt::new(method, public, Some(private), TTL).unwrap()
}

fn test_user() -> Principal {
    Principal { name: "ann".to_string(), revision: 7 }
}

#[test]
fn a_token_identifies_its_user_until_it_expires() {
    for (method, name) in Method::ALL {
        let jwt = jwt(method);
        let token = jwt.sign(&test_user(), NOW).unwrap();
        for (now, principal) in [(NOW, Some(test_user())), (NOW + 299, Some(test_user())), (NOW + 300, None)]
        {
            assert_eq!(jwt.verify(&token, now), principal, "{name} at {now}");
        }
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let (header, _) = signed.split_once('.').unwrap();
        let other = URL_SAFE_NO_PAD.encode(r#"{"exp":9999999999,"revision":7,"username":"root"}"#);
        for forged in [
            String::new(),
            signed.to_string(),
            format!("{signed}."),
            format!("{token}."),
            format!("{token}A"),
            format!("{header}.{other}.{signature}"),
            format!("{header}..{signature}"),
            format!("{}.{}.{signature}", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#), other),
        ] {
            assert_eq!(jwt.verify(&forged, NOW), None, "{name}: {forged}");
        }
    }
}

#[test]
fn a_token_cannot_choose_its_method() {
    for (method, _) in Method::ALL {
        let token = jwt(method).sign(&test_user(), NOW).unwrap();
        for (other, _) in Method::ALL.into_iter().filter(|(other, _)| *other != method) {
            assert_eq!(jwt(other).verify(&token, NOW), None, "{method:?} as {other:?}");
        }
    }
    // Algorithm confusion: the RSA public key is used as an HMAC secret.
    let public = file!("rsa.pub.pem");
    let forged = Jwt::new(Method::Hs256, None, Some(public), TTL).unwrap().sign(&test_user(), NOW).unwrap();
    assert_eq!(jwt(Method::Rs256).verify(&forged, NOW), None);
}

#[test]
fn tokens_of_etcd_are_valid() {
    let root = Principal { name: "root".to_string(), revision: 4 };
    let tokens = std::str::from_utf8(file!("etcd-3.5.1-tokens.txt")).unwrap();
    for line in tokens.lines() {
        let (method, token) = line.split_once(' ').unwrap();
        let jwt = jwt(Method::from_name(method).unwrap());
        assert_eq!(jwt.verify(token, NOW), Some(root.clone()), "{method}");
        let our_token = jwt.sign(&root, 5_395_626_000).unwrap();
        let header = |token: &str| token.split_once('.').map(|(header, _)| header.to_string());
        assert_eq!(header(&our_token), header(token), "the same header");
    }
    assert_eq!(tokens.lines().count(), 6);
}

#[test]
fn public_keys_verify_and_cannot_sign() {
    for (method, name) in Method::ALL {
        let (public, private) = keys(method);
        let Some(public) = public else { continue };
        let token = jwt(method).sign(&test_user(), NOW).unwrap();
        let verifier = Jwt::new(method, Some(public), None, TTL).unwrap();
        assert_eq!(verifier.verify(&token, NOW), Some(test_user()), "{name}");
        assert_eq!(verifier.sign(&test_user(), NOW), Err(ClientError::VerifyOnly));
        assert!(
            Jwt::new(method, None, Some(private), TTL).is_ok(),
            "the public key follows from the private one"
        );
    }
}

#[test]
fn every_public_key_of_a_file_verifies() {
    let both = [file!("rsa-other.pub.pem"), file!("rsa.pub.pem")].concat();
    let verifier = Jwt::new(Method::Rs256, Some(&both), None, TTL).unwrap();
    let token = jwt(Method::Rs256).sign(&test_user(), NOW).unwrap();
    assert_eq!(verifier.verify(&token, NOW), Some(test_user()));
    assert!(Jwt::new(Method::Rs256, Some(&both), Some(file!("rsa.pem")), TTL).is_ok());
    let other = Jwt::new(Method::Rs256, Some(file!("rsa-other.pub.pem")), None, TTL).unwrap();
    assert_eq!(other.verify(&token, NOW), None);
}

#[test]
fn a_certificate_replaces_a_public_key() {
    for (method, certificate) in [
        (Method::Rs256, file!("rsa.cert.pem")),
        (Method::Rs512, file!("rsa.cert.pem")),
        (Method::Ps384, file!("rsa.cert.pem")),
        (Method::Es256, file!("p256.cert.pem")),
        (Method::Es384, file!("p384.cert.pem")),
        (Method::Es512, file!("p521.cert.pem")),
        (Method::EdDsa, file!("ed25519.cert.pem")),
    ] {
        let token = jwt(method).sign(&test_user(), NOW).unwrap();
        // Only the key of a chain's leaf certificate is used.
        let chain = [certificate, file!("rsa-other.pub.pem"), file!("p256.cert.pem")].concat();
        for file in [certificate, &chain] {
            let verifier = Jwt::new(method, Some(file), None, TTL).unwrap();
            assert_eq!(verifier.verify(&token, NOW), Some(test_user()), "{method:?}");
        }
        assert!(Jwt::new(method, Some(certificate), Some(keys(method).1), TTL).is_ok(), "{method:?}");
    }
    let other = Jwt::new(Method::Es256, Some(file!("rsa.cert.pem")), None, TTL).map(|_| ());
    assert_eq!(other.unwrap_err(), "a public key does not fit this sign-method");
}

#[test]
fn unsuitable_keys_are_errors() {
    let error_message =
        |method, public, private| Jwt::new(method, public, private, TTL).map(|_| ()).unwrap_err();
    for (method, _) in Method::ALL {
        assert_eq!(error_message(method, None, None), "auth: missing key data", "{method:?}");
        assert_eq!(error_message(method, Some(b""), Some(b"")), "auth: missing key data", "{method:?}");
    }
    let other = Some(file!("rsa-other.pub.pem"));
    let mismatch = "auth: public and private keys don't match";
    assert_eq!(error_message(Method::Rs256, other, Some(file!("rsa.pem"))), mismatch);
    let wrong = "the private key does not fit this sign-method";
    assert_eq!(error_message(Method::Es384, None, Some(file!("p256.pem"))), wrong);
    assert_eq!(error_message(Method::EdDsa, None, Some(b"nonsense")), wrong);
    assert_eq!(error_message(Method::EdDsa, None, Some(b"\xff")), "a key file is not in PEM");
    assert_eq!(error_message(Method::Rs256, Some(b"x"), None), "a public key does not fit this sign-method");
    assert!(Jwt::new(Method::Es256, None, Some(file!("p256-sec1.pem")), TTL).is_ok());
}

#[test]
fn missing_or_invalid_claims_identify_no_user() {
    let jwt = jwt(Method::Hs256);
    let token = |claims: &str| {
        let part = |text: &str| URL_SAFE_NO_PAD.encode(text);
        let signed = format!("{}.{}", part(r#"{"alg":"HS256"}"#), part(claims));
        let signature = jwt.keys.sign(signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    };
    for (claims, is_valid) in [
        (r#"{"username":"ann","revision":7}"#, true),
        (r#"{"username":"ann","revision":7.0,"exp":1800000000.5}"#, true),
        (r#"{"username":"ann","revision":7,"nbf":1800000000}"#, true),
        (r#"{"username":"ann","revision":7,"nbf":1800000001}"#, false),
        (r#"{"username":"ann","revision":7,"exp":"never"}"#, false),
        (r#"{"username":"ann"}"#, false),
        (r#"{"revision":7}"#, false),
        (r#"{"username":1,"revision":7}"#, false),
        (r#"{"username":"ann","revision":"7"}"#, false),
        ("[]", false),
        ("", false),
    ] {
        assert_eq!(jwt.verify(&token(claims), NOW), is_valid.then(test_user), "{claims}");
    }
}

#[test]
fn short_rsa_keys_verify_and_cannot_sign() {
    let (public, private) = (file!("rsa-1024.pub.pem"), file!("rsa-1024.pem"));
    let error_message =
        |method, public, private| Jwt::new(method, public, private, TTL).map(|_| ()).unwrap_err();
    let token = std::str::from_utf8(file!("rsa-1024-token.txt")).unwrap().trim();
    let verifier = Jwt::new(Method::Rs256, Some(public), None, TTL).unwrap();
    assert_eq!(verifier.verify(token, NOW), Some(test_user()));
    assert!(Jwt::new(Method::Rs512, Some(public), None, TTL).is_ok());
    for method in [Method::Rs384, Method::Ps256, Method::Ps384, Method::Ps512] {
        assert_eq!(
            error_message(method, Some(public), None),
            "the RSA key is too short for this sign-method"
        );
    }
    let too_short = "the RSA key is too short to sign tokens: it needs 2048 bits";
    assert_eq!(error_message(Method::Rs256, Some(public), Some(private)), too_short);
}

#[test]
fn a_pss_salt_must_have_the_hash_length_or_the_maximum_length() {
    use aws_lc_rs::{rand::SystemRandom, signature as alg};
    let private = pem::blocks(std::str::from_utf8(file!("rsa.pem")).unwrap());
    let key = alg::RsaKeyPair::from_pkcs8(&private[0].der).unwrap();
    for (method, encoding, hash) in [
        (Method::Ps256, alg::RSA_PSS_SHA256, 32),
        (Method::Ps384, alg::RSA_PSS_SHA384, 48),
        (Method::Ps512, alg::RSA_PSS_SHA512, 64),
    ] {
        let longest = 256 - hash - 2;
        for (salt, is_valid) in [(hash, true), (longest, true), (20, false)] {
            let encoding = encoding.copy_with_pss_salt_length(alg::RsaPssSaltLength::Custom(salt));
            let mut signature = vec![0; key.public_modulus_len()];
            key.sign(&encoding, &SystemRandom::new(), b"x", &mut signature).unwrap();
            assert_eq!(jwt(method).keys.verify(b"x", &signature), is_valid, "{method:?}, {salt}");
        }
    }
}

#[test]
fn an_rsa_key_can_be_marked_for_pss() {
    use base64::engine::general_purpose::STANDARD;
    let mut der = pem::blocks(std::str::from_utf8(file!("rsa.pem")).unwrap()).remove(0).der;
    // The object identifiers rsaEncryption and id-RSASSA-PSS (RFC 4055) differ in the last byte.
    let rsa = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
    let start = der.windows(rsa.len()).position(|bytes| bytes == rsa).unwrap();
    der[start + 8] = 10;
    let private = format!("-----BEGIN PRIVATE KEY-----{}-----END PRIVATE KEY-----", STANDARD.encode(der));
    assert!(Jwt::new(Method::Ps256, Some(file!("rsa.pub.pem")), Some(private.as_bytes()), TTL).is_ok());
}
