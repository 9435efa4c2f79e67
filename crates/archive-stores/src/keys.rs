//! The keys of an encrypted archive, in the format of an age identity file.
//!
//! No error of `age` is formatted: its messages load translation files, and a debug build panics if they are missing.
#![expect(deprecated, reason = "X25519 keys are the default of age-keygen, and age before 1.3 has no others")]
use age::{
    DecryptError, Decryptor, Encryptor, pq,
    secrecy::{ExposeSecret as _, SecretString},
    x25519,
};
use std::{
    io::{Read as _, Write as _},
    str::FromStr,
};

/// Every read may try each identity on each recipient.
const KEYS_MAX: usize = 100;

type Identity = Box<dyn age::Identity + Send + Sync>;
type Recipient = Box<dyn age::Recipient + Send + Sync>;

/// All identities decrypt. Objects are encrypted to the first identity and to every listed recipient.
pub struct Keys {
    identities: Vec<Identity>,
    recipients: Vec<Recipient>,
}

/// A generated identity.
pub struct NewKey {
    pub public: String,
    secret: SecretString,
}

impl NewKey {
    pub fn generate(is_post_quantum: bool) -> NewKey {
        if is_post_quantum {
            let identity = pq::Identity::generate();
            NewKey { public: identity.to_public().to_string(), secret: identity.to_string() }
        } else {
            let identity = x25519::Identity::generate();
            NewKey { public: identity.to_public().to_string(), secret: identity.to_string() }
        }
    }

    pub fn secret(&self) -> &str {
        self.secret.expose_secret()
    }
}

/// `age` panics when it encrypts to a low-order point, because the shared secret is zero (RFC 7748 §6.1).
fn has_low_order(recipient: &str) -> bool {
    let point = bech32::decode(recipient).ok().and_then(|(_, bytes)| bytes.try_into().ok());
    point.is_none_or(|point| x25519_dalek::x25519([1; 32], point) == [0; 32])
}

fn parse_line(line: &str) -> Result<(Option<Identity>, Recipient), &'static str> {
    let (upper, lower) = (line.to_ascii_uppercase(), line.to_ascii_lowercase());
    if let Ok(identity) = upper.parse::<x25519::Identity>() {
        Ok((Some(Box::new(identity.clone())), Box::new(identity.to_public())))
    } else if let Ok(identity) = upper.parse::<pq::Identity>() {
        Ok((Some(Box::new(identity.clone())), Box::new(identity.to_public())))
    } else if let Some(recipient) = lower.parse::<x25519::Recipient>().ok().filter(|_| !has_low_order(&lower))
    {
        Ok((None, Box::new(recipient)))
    } else if let Ok(recipient) = lower.parse::<pq::Recipient>() {
        Ok((None, Box::new(recipient)))
    } else if upper.starts_with("AGE-SECRET-KEY-") {
        Err("the secret key is incomplete or mistyped")
    } else if lower.starts_with("age1") {
        Err("the public key is incomplete or mistyped, or needs a plugin, which is not supported")
    } else if ["AGE-PLUGIN-", "SSH-", "-----BEGIN"].iter().any(|prefix| upper.starts_with(prefix)) {
        Err("plugin, SSH and PEM keys are not supported; `etcdutl archive keygen` creates a key")
    } else {
        Err("expected AGE-SECRET-KEY-… or age1…; `etcdutl archive keygen` creates a key")
    }
}

impl FromStr for Keys {
    /// The reason. It never quotes the file.
    type Err = String;

    fn from_str(text: &str) -> Result<Keys, String> {
        let mut keys = Keys { identities: Vec::new(), recipients: Vec::new() };
        // Concatenated files can have a BOM on any line.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}'));
        let lines = lines.map(|line| line.split('#').next().unwrap_or_default().trim());
        for (count, (line, number)) in lines.zip(1..).filter(|(line, _)| !line.is_empty()).enumerate() {
            if count == KEYS_MAX {
                return Err(format!("the file has more than {KEYS_MAX} keys"));
            }
            let (identity, recipient) = parse_line(line).map_err(|why| format!("line {number}: {why}"))?;
            if identity.is_none() || keys.identities.is_empty() {
                keys.recipients.push(recipient);
            }
            keys.identities.extend(identity);
        }
        if keys.identities.is_empty() {
            return Err(
                "the file has no secret key (AGE-SECRET-KEY-…), which is needed to read the archive".into()
            );
        }
        keys.encrypt(b"")
            .ok_or("the first secret key and the public keys must all be post-quantum, or none")?;
        Ok(keys)
    }
}

impl Keys {
    /// None if the recipients cannot be combined.
    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        let encryptor = Encryptor::with_recipients(self.recipients.iter().map(|key| &**key as _)).ok()?;
        // Room for the header and the chunks' tags, so that a large buffer is not doubled.
        let capacity = plaintext.len() + plaintext.len() / 4096 + 2048 * self.recipients.len();
        let mut writer = encryptor.wrap_output(Vec::with_capacity(capacity)).ok()?;
        writer.write_all(plaintext).and_then(|()| writer.finish()).ok()
    }

    pub(crate) fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let identities = self.identities.iter().map(|key| &**key as _);
        let mut plaintext = Vec::with_capacity(ciphertext.len());
        Decryptor::new_buffered(ciphertext)?.decrypt(identities)?.read_to_end(&mut plaintext)?;
        Ok(plaintext)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_identity_and_the_listed_recipients_can_decrypt() {
        for is_post_quantum in [false, true] {
            let [first, second, escrow] = [is_post_quantum, false, is_post_quantum].map(NewKey::generate);
            let (public, lower) = (&escrow.public, second.secret().to_lowercase());
            let text = format!("# keys\r\n{public} # escrow\r\n\r\n  {}\n\u{feff}{lower}", first.secret());
            let ciphertext = text.parse::<Keys>().unwrap().encrypt(b"x").unwrap();
            let decrypts = |key: NewKey| key.secret().parse::<Keys>().unwrap().decrypt(&ciphertext).is_ok();
            assert_eq!([first, second, escrow].map(decrypts), [true, false, true]);
        }
    }

    #[test]
    fn a_bad_file_is_explained_and_not_quoted() {
        let key = NewKey::generate(false);
        let secret = key.secret();
        let zero = bech32::encode::<bech32::Bech32>(bech32::Hrp::parse_unchecked("age"), &[0; 32]).unwrap();
        for (text, says) in [
            (String::new(), "no secret key"),
            (key.public.clone(), "no secret key"),
            (format!("\n{}", &secret[..70]), "line 2: the secret key is incomplete"),
            (format!("KEY={secret}"), "line 1: expected"),
            (format!("{secret}\n{zero}"), "line 2: the public key"),
            (format!("{secret}\n{}", NewKey::generate(true).public), "post-quantum"),
            (format!("{secret}\n").repeat(101), "more than 100"),
            ("ssh-ed25519 AAAA".to_owned(), "not supported"),
        ] {
            let why = text.parse::<Keys>().err().unwrap();
            assert!(why.contains(says) && !why.contains(&secret[20..40]), "{why}");
        }
    }
}
