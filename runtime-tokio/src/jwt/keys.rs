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
    private: Option<PrivateKey>,
    public: Vec<ParsedPublicKey>,
}

enum PrivateKey {
    Secret(Box<hmac::Key>),
    Rsa(RsaKeyPair, &'static alg::RsaSignatureEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// `MISSING_KEY` and `KEY_MISMATCH` are etcd's error messages.
const MISSING_KEY: &str = "auth: missing key data";
const KEY_MISMATCH: &str = "auth: public and private keys don't match";
const UNSUITABLE_PRIVATE_KEY: &str = "the private key does not fit this sign-method";
const UNSUITABLE_PUBLIC_KEY: &str = "a public key does not fit this sign-method";
const RSA_KEY_TOO_SHORT: &str = "the RSA key is too short for this sign-method";
const RSA_KEY_TOO_SHORT_TO_SIGN: &str = "the RSA key is too short to sign tokens: it needs 2048 bits";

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
        let files = KeyFileContents { public, private };
        match method {
            Method::Hs256 => files.parse_hmac_secret(hmac::HMAC_SHA256),
            Method::Hs384 => files.parse_hmac_secret(hmac::HMAC_SHA384),
            Method::Hs512 => files.parse_hmac_secret(hmac::HMAC_SHA512),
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
            PrivateKey::Secret(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            PrivateKey::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*encoding, &random, message, &mut signature).map(|()| signature)
            }
            PrivateKey::Ecdsa(key) => key.sign(&random, message).map(|signature| signature.as_ref().to_vec()),
            PrivateKey::Ed25519(key) => Ok(key.sign(message).as_ref().to_vec()),
        };
        Some(signature.expect("the key was checked when it was read"))
    }

    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        if let Some(PrivateKey::Secret(key)) = &self.private {
            return hmac::verify(key, message, signature).is_ok();
        }
        self.public.iter().any(|key| key.verify_sig(message, signature).is_ok())
    }
}

/// The contents of the key files.
struct KeyFileContents<'a> {
    public: Option<&'a [u8]>,
    private: Option<&'a [u8]>,
}

/// A public key as `SubjectPublicKeyInfo` in DER; equal keys have equal bytes.
type Spki = Vec<u8>;

impl KeyFileContents<'_> {
    fn parse_hmac_secret(&self, algorithm: hmac::Algorithm) -> Result<Keys, String> {
        let key = self.private.filter(|key| !key.is_empty()).ok_or(MISSING_KEY)?;
        let key = Box::new(hmac::Key::new(algorithm, key));
        Ok(Keys { private: Some(PrivateKey::Secret(key)), public: Vec::new() })
    }

    fn rsa(
        &self,
        signing: &'static alg::RsaSignatureEncoding,
        verifying: &[&'static alg::RsaParameters],
    ) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            // `RsaKeyPair::from_pkcs8` rejects keys marked for PSS.
            let key = RsaKeyPair::from_der(pem::unwrap_pkcs8(der).unwrap_or(der));
            let key = key.map_err(|reason| match reason.description_() {
                "TooSmall" => RSA_KEY_TOO_SHORT_TO_SIGN,
                _ => UNSUITABLE_PRIVATE_KEY,
            })?;
            Ok((spki(key.public_key()), PrivateKey::Rsa(key, signing)))
        };
        let read_public = |der: &[u8]| {
            let key = alg::RsaSubjectPublicKey::from_der(der).map_err(|_| UNSUITABLE_PUBLIC_KEY)?;
            let bits =
                alg::RsaParameters::public_modulus_len(key.as_ref()).map_err(|_| UNSUITABLE_PUBLIC_KEY)?;
            if verifying.iter().any(|algorithm| bits > algorithm.max_modulus_len()) {
                return Err(UNSUITABLE_PUBLIC_KEY);
            }
            if verifying.iter().any(|algorithm| bits < algorithm.min_modulus_len()) {
                return Err(RSA_KEY_TOO_SHORT);
            }
            Ok(spki(&key))
        };
        let verifying: Vec<&'static dyn VerificationAlgorithm> =
            verifying.iter().map(|algorithm| *algorithm as _).collect();
        self.parse_key_pair(&verifying, read_private, read_public)
    }

    fn ecdsa(
        &self,
        signing: &'static alg::EcdsaSigningAlgorithm,
        verifying: &'static alg::EcdsaVerificationAlgorithm,
    ) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            let key = EcdsaKeyPair::from_private_key_der(signing, der).map_err(|_| UNSUITABLE_PRIVATE_KEY)?;
            Ok((spki(key.public_key()), PrivateKey::Ecdsa(key)))
        };
        self.parse_key_pair(&[verifying], read_private, |der| read_public(verifying, der))
    }

    fn ed25519(&self) -> Result<Keys, String> {
        let read_private = |der: &[u8]| {
            let key = Ed25519KeyPair::from_pkcs8(der).map_err(|_| UNSUITABLE_PRIVATE_KEY)?;
            Ok((spki(key.public_key()), PrivateKey::Ed25519(key)))
        };
        self.parse_key_pair(&[&alg::ED25519], read_private, |der| read_public(&alg::ED25519, der))
    }

    /// Parses the private key, if given, and all public keys, and checks that they match. `read_private` and
    /// `read_public` take DER.
    fn parse_key_pair(
        &self,
        verifying: &[&'static dyn VerificationAlgorithm],
        read_private: impl Fn(&[u8]) -> Result<(Spki, PrivateKey), &'static str>,
        read_public: impl Fn(&[u8]) -> Result<Spki, &'static str>,
    ) -> Result<Keys, String> {
        let private = match blocks(self.private)? {
            None => None,
            Some(blocks) => Some(read_private(&blocks.first().ok_or(UNSUITABLE_PRIVATE_KEY)?.der)?),
        };
        let mut public_spkis = Vec::new();
        for der in blocks(self.public)?.as_deref().into_iter().flat_map(public_keys) {
            public_spkis.push(read_public(&der)?);
        }
        match &private {
            Some((derived_public, _)) if public_spkis.is_empty() => public_spkis.push(derived_public.clone()),
            Some((derived_public, _)) if !public_spkis.contains(derived_public) => {
                return Err(KEY_MISMATCH.to_string());
            }
            Some(_) => {}
            None if public_spkis.is_empty() => return Err(MISSING_KEY.to_string()),
            None => {}
        }
        let mut public = Vec::new();
        for key in &public_spkis {
            for algorithm in verifying {
                public.push(ParsedPublicKey::new(*algorithm, key).map_err(|_| UNSUITABLE_PUBLIC_KEY)?);
            }
        }
        Ok(Keys { private: private.map(|(_, key)| key), public })
    }
}

fn read_public(algorithm: &'static dyn VerificationAlgorithm, der: &[u8]) -> Result<Spki, &'static str> {
    ParsedPublicKey::new(algorithm, der).map(|key| spki(&key)).map_err(|_| UNSUITABLE_PUBLIC_KEY)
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
        return vec![pem::certificate_public_key(&first.der).unwrap_or_default()];
    }
    blocks.iter().filter(|block| !block.is_certificate).map(|block| block.der.clone()).collect()
}
