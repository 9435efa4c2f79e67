//! Parses JWT keys, and creates and verifies signatures.
use super::{Method, pem};
use aws_lc_rs::{
    encoding::{AsDer, PublicKeyX509Der},
    hmac,
    rand::SystemRandom,
    signature::{
        self as alg, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, ParsedPublicKey, RsaKeyPair,
        VerificationAlgorithm,
    },
};

pub struct Keys {
    private: Option<Private>,
    public: Vec<ParsedPublicKey>,
}

enum Private {
    Secret(Box<hmac::Key>),
    Rsa(RsaKeyPair, &'static alg::RsaSignatureEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// `MISSING_KEY` and `KEY_MISMATCH` are etcd's error messages.
const MISSING: &str = "auth: missing key data";
const MISMATCH: &str = "auth: public and private keys don't match";
const PRIVATE_UNFIT: &str = "the private key does not fit this sign-method";
const PUBLIC_UNFIT: &str = "a public key does not fit this sign-method";
const TOO_SHORT: &str = "the RSA key is too short for this sign-method";
const TOO_SHORT_TO_SIGN: &str = "the RSA key is too short to sign tokens: it needs 2048 bits";

/// For tokens from etcd before 3.5, which used the longest possible PSS salt. Later versions use the hash's length, as
/// RFC 7518, section 3.5, requires.
const PS256_LONG_SALT: alg::RsaParameters = long_salt(alg::RSA_PSS_2048_8192_SHA256);
const PS384_LONG_SALT: alg::RsaParameters = long_salt(alg::RSA_PSS_2048_8192_SHA384);
const PS512_LONG_SALT: alg::RsaParameters = long_salt(alg::RSA_PSS_2048_8192_SHA512);

const fn long_salt(parameters: alg::RsaParameters) -> alg::RsaParameters {
    parameters.with_pss_salt_length(alg::RsaPssSaltLength::Max)
}

impl Keys {
    pub fn read(method: Method, public: Option<&[u8]>, private: Option<&[u8]>) -> Result<Keys, String> {
        let files = Files { public, private };
        match method {
            Method::Hs256 => files.secret(hmac::HMAC_SHA256),
            Method::Hs384 => files.secret(hmac::HMAC_SHA384),
            Method::Hs512 => files.secret(hmac::HMAC_SHA512),
            // RS256 and RS512 verify with keys of at least 1024 bits. The other RSA methods need 2048.
            Method::Rs256 => {
                files.rsa(&alg::RSA_PKCS1_SHA256, &[&alg::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY])
            }
            Method::Rs512 => {
                files.rsa(&alg::RSA_PKCS1_SHA512, &[&alg::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY])
            }
            Method::Rs384 => files.rsa(&alg::RSA_PKCS1_SHA384, &[&alg::RSA_PKCS1_2048_8192_SHA384]),
            Method::Ps256 => {
                files.rsa(&alg::RSA_PSS_SHA256, &[&alg::RSA_PSS_2048_8192_SHA256, &PS256_LONG_SALT])
            }
            Method::Ps384 => {
                files.rsa(&alg::RSA_PSS_SHA384, &[&alg::RSA_PSS_2048_8192_SHA384, &PS384_LONG_SALT])
            }
            Method::Ps512 => {
                files.rsa(&alg::RSA_PSS_SHA512, &[&alg::RSA_PSS_2048_8192_SHA512, &PS512_LONG_SALT])
            }
            Method::Es256 => {
                files.ecdsa(&alg::ECDSA_P256_SHA256_FIXED_SIGNING, &alg::ECDSA_P256_SHA256_FIXED)
            }
            Method::Es384 => {
                files.ecdsa(&alg::ECDSA_P384_SHA384_FIXED_SIGNING, &alg::ECDSA_P384_SHA384_FIXED)
            }
            Method::Es512 => {
                files.ecdsa(&alg::ECDSA_P521_SHA512_FIXED_SIGNING, &alg::ECDSA_P521_SHA512_FIXED)
            }
            Method::EdDsa => files.ed25519(),
        }
    }

    /// The signature of a message; `None` without a private key.
    pub fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        let signature = match self.private.as_ref()? {
            Private::Secret(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            Private::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*encoding, &random, message, &mut signature).map(|()| signature)
            }
            Private::Ecdsa(key) => key.sign(&random, message).map(|signature| signature.as_ref().to_vec()),
            Private::Ed25519(key) => Ok(key.sign(message).as_ref().to_vec()),
        };
        Some(signature.expect("the key was checked when it was read"))
    }

    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        if let Some(Private::Secret(key)) = &self.private {
            return hmac::verify(key, message, signature).is_ok();
        }
        self.public.iter().any(|key| key.verify_sig(message, signature).is_ok())
    }
}

/// The contents of the key files.
struct Files<'a> {
    public: Option<&'a [u8]>,
    private: Option<&'a [u8]>,
}

/// A public key as `SubjectPublicKeyInfo` in DER; equal keys have equal bytes.
type Spki = Vec<u8>;

impl Files<'_> {
    fn secret(&self, algorithm: hmac::Algorithm) -> Result<Keys, String> {
        let key = self.private.filter(|key| !key.is_empty()).ok_or(MISSING)?;
        let key = Box::new(hmac::Key::new(algorithm, key));
        Ok(Keys { private: Some(Private::Secret(key)), public: Vec::new() })
    }

    fn rsa(
        &self,
        signing: &'static alg::RsaSignatureEncoding,
        verifying: &[&'static alg::RsaParameters],
    ) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            // `RsaKeyPair::from_pkcs8` rejects keys marked for PSS.
            let key = RsaKeyPair::from_der(pem::unwrapped(der).unwrap_or(der));
            let key = key.map_err(|why| match why.description_() {
                "TooSmall" => TOO_SHORT_TO_SIGN,
                _ => PRIVATE_UNFIT,
            })?;
            Ok((spki(key.public_key()), Private::Rsa(key, signing)))
        };
        let read_public = |der: &[u8]| {
            let key = alg::RsaSubjectPublicKey::from_der(der).map_err(|_| PUBLIC_UNFIT)?;
            let bits = alg::RsaParameters::public_modulus_len(key.as_ref()).map_err(|_| PUBLIC_UNFIT)?;
            if verifying.iter().any(|algorithm| bits > algorithm.max_modulus_len()) {
                return Err(PUBLIC_UNFIT);
            }
            if verifying.iter().any(|algorithm| bits < algorithm.min_modulus_len()) {
                return Err(TOO_SHORT);
            }
            Ok(spki(&key))
        };
        let verifying: Vec<&'static dyn VerificationAlgorithm> =
            verifying.iter().map(|algorithm| *algorithm as _).collect();
        self.pair(&verifying, read_private, read_public)
    }

    fn ecdsa(
        &self,
        signing: &'static alg::EcdsaSigningAlgorithm,
        verifying: &'static alg::EcdsaVerificationAlgorithm,
    ) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            let key = EcdsaKeyPair::from_private_key_der(signing, der).map_err(|_| PRIVATE_UNFIT)?;
            Ok((spki(key.public_key()), Private::Ecdsa(key)))
        };
        self.pair(&[verifying], read_private, |der| read_public(verifying, der))
    }

    fn ed25519(&self) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            let key = Ed25519KeyPair::from_pkcs8(der).map_err(|_| PRIVATE_UNFIT)?;
            Ok((spki(key.public_key()), Private::Ed25519(key)))
        };
        self.pair(&[&alg::ED25519], read_private, |der| read_public(&alg::ED25519, der))
    }

    /// Parses the private key, if given, and all public keys, and checks that they match. `read_private` and
    /// `read_public` take DER.
    fn pair(
        &self,
        verifying: &[&'static dyn VerificationAlgorithm],
        read_private: impl Fn(&[u8]) -> Result<(Spki, Private), &'static str>,
        read_public: impl Fn(&[u8]) -> Result<Spki, &'static str>,
    ) -> Result<Keys, String> {
        let private = match blocks(self.private)? {
            None => None,
            Some(blocks) => Some(read_private(&blocks.first().ok_or(PRIVATE_UNFIT)?.der)?),
        };
        let mut publics = Vec::new();
        for der in blocks(self.public)?.as_deref().into_iter().flat_map(public_keys) {
            publics.push(read_public(&der)?);
        }
        match &private {
            Some((ours, _)) if publics.is_empty() => publics.push(ours.clone()),
            Some((ours, _)) if !publics.contains(ours) => return Err(MISMATCH.to_string()),
            Some(_) => {}
            None if publics.is_empty() => return Err(MISSING.to_string()),
            None => {}
        }
        let mut public = Vec::new();
        for key in &publics {
            for algorithm in verifying {
                public.push(ParsedPublicKey::new(*algorithm, key).map_err(|_| PUBLIC_UNFIT)?);
            }
        }
        Ok(Keys { private: private.map(|(_, key)| key), public })
    }
}

fn read_public(algorithm: &'static dyn VerificationAlgorithm, der: &[u8]) -> Result<Spki, &'static str> {
    ParsedPublicKey::new(algorithm, der).map(|key| spki(&key)).map_err(|_| PUBLIC_UNFIT)
}

fn spki(key: &impl AsDer<PublicKeyX509Der<'static>>) -> Spki {
    key.as_der().expect("a key that was read can be written").as_ref().to_vec()
}

/// Parses a key file into PEM blocks. Returns `None` for an absent or empty file.
fn blocks(file: Option<&[u8]>) -> Result<Option<Vec<pem::Block>>, String> {
    let Some(bytes) = file.filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
    let text = std::str::from_utf8(bytes).map_err(|_| "a key file is not in PEM")?;
    Ok(Some(pem::blocks(text)))
}

/// A file's public keys in DER, or one empty (invalid) key if it has none. Of a certificate chain, only the leaf's key
/// is used.
fn public_keys(blocks: &[pem::Block]) -> Vec<Vec<u8>> {
    let Some(first) = blocks.first() else { return vec![Vec::new()] };
    if first.is_certificate {
        return vec![pem::certified_key(&first.der).unwrap_or_default()];
    }
    blocks.iter().filter(|block| !block.is_certificate).map(|block| block.der.clone()).collect()
}
