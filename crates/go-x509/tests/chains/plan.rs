//! A plan of a case: its certificates, the trusted file, and the question. Deviations change plans.

use super::damage::Damage;
use super::der;
use super::file::File;
use super::keys::{KEYS, Scheme};
use super::name::Name;
use super::time::Time;
use aws_lc_rs::digest;

pub const DAY: i64 = 86400;

/// In January 2027.
pub const NOW: i64 = 1_800_000_000;

pub const HOST: &str = "etcd.internal";

/// The question to both verifiers.
#[derive(Clone, Debug)]
pub struct Case {
    pub file: Vec<u8>,
    pub shown: Vec<Vec<u8>>,
    /// The host that a client has dialled.
    pub dialled: String,
    /// Names for `--client-cert-allowed-hostname`.
    pub allowed: Vec<String>,
    pub now: i64,
    /// A revocation list that has nothing to do with the rest.
    pub revocations: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// The first is that of the client or server.
    pub certificates: Vec<Certificate>,
    pub file: File,
    /// Indices into `certificates`.
    pub shown: Vec<usize>,
    pub dialled: String,
    pub allowed: Vec<String>,
    pub now: i64,
}

#[derive(Clone, Debug)]
pub struct Certificate {
    /// As encoded, so 2 means version 3; none is written for version 1.
    pub version: Option<i64>,
    pub serial: Vec<u8>,
    /// The index of the authority.
    pub issuer: usize,
    /// The issuer's name, if it is not the subject of the authority.
    pub issuer_name: Option<Name>,
    pub subject: Name,
    pub not_before: Time,
    pub not_after: Time,
    /// An index into `KEYS`.
    pub key: usize,
    /// A public key that is written instead.
    pub key_info: Option<Vec<u8>>,
    pub key_id: Vec<u8>,
    /// The authority's usual one if there is none.
    pub scheme: Option<Scheme>,
    /// Identifiers of the algorithm in the signed part and beside the signature, if they are not those of the scheme.
    pub algorithms: Option<[Vec<u8>; 2]>,
    /// Elements between the key and the extensions.
    pub unique_ids: Vec<u8>,
    pub extensions: Vec<Extension>,
    /// Changes to the signed part before it is signed.
    pub damage: Vec<Damage>,
    pub signature_damage: Option<Damage>,
    /// Changes to the whole afterwards.
    pub late_damage: Vec<Damage>,
}

#[derive(Clone, Debug)]
pub struct Extension {
    pub id: &'static str,
    /// The byte of the boolean, if it is written.
    pub critical: Option<u8>,
    pub value: Value,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Der(Vec<u8>),
    OwnKeyId,
    AuthorityKeyId,
}

pub const KEY_ID: &str = "2.5.29.14";
pub const KEY_USAGE: &str = "2.5.29.15";
pub const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";
pub const AUTHORITY_KEY_ID: &str = "2.5.29.35";
pub const EXTENDED_USAGE: &str = "2.5.29.37";

pub const SERVER: &str = "1.3.6.1.5.5.7.3.1";
pub const CLIENT: &str = "1.3.6.1.5.5.7.3.2";

impl Extension {
    pub fn new(id: &'static str, value: Vec<u8>) -> Extension {
        Extension { id, critical: None, value: Value::Der(value) }
    }

    pub fn critical(self) -> Extension {
        Extension { critical: Some(0xff), ..self }
    }
}

impl Certificate {
    fn new(subject: Name, issuer: usize, key: usize, extensions: Vec<Extension>) -> Certificate {
        Certificate {
            version: Some(2),
            serial: vec![0x10, key as u8],
            issuer,
            issuer_name: None,
            subject,
            not_before: Time::new(NOW - 30 * DAY),
            not_after: Time::new(NOW + 335 * DAY),
            key,
            key_info: None,
            key_id: digest::digest(&digest::SHA256, &KEYS[key].info).as_ref()[..20].to_vec(),
            scheme: None,
            algorithms: None,
            unique_ids: Vec::new(),
            extensions,
            damage: Vec::new(),
            signature_damage: None,
            late_damage: Vec::new(),
        }
    }

    /// Replaces the extension with this identifier, or adds it.
    pub fn set(&mut self, extension: Extension) {
        match self.extensions.iter_mut().find(|other| other.id == extension.id) {
            Some(place) => *place = extension,
            None => self.extensions.push(extension),
        }
    }

    pub fn remove(&mut self, id: &str) {
        self.extensions.retain(|extension| extension.id != id);
    }
}

impl Plan {
    /// A root that has signed a certificate for clients and servers.
    pub fn plain() -> Plan {
        let usages = [CLIENT, SERVER].map(der::oid);
        let names =
            [der::element(der::context(2), HOST.as_bytes()), der::element(der::context(7), &[10, 0, 0, 1])];
        let extensions = vec![
            Extension::new(KEY_USAGE, der::flags(1)).critical(),
            Extension::new(EXTENDED_USAGE, der::sequence(usages)),
            Extension { id: AUTHORITY_KEY_ID, critical: None, value: Value::AuthorityKeyId },
            Extension::new(ALTERNATIVE_NAMES, der::sequence(names)),
        ];
        let leaf = Certificate::new(Name::new("ann"), 1, 0, extensions);
        let mut plan = Plan {
            certificates: vec![leaf],
            file: File::new(1),
            shown: vec![0],
            dialled: HOST.to_owned(),
            allowed: Vec::new(),
            now: NOW,
        };
        plan.add_authority("root", 1);
        plan
    }

    /// Returns the index of the new authority.
    pub fn add_authority(&mut self, name: &str, issuer: usize) -> usize {
        let at = self.certificates.len();
        let yes = der::element(der::BOOLEAN, &[0xff]);
        let mut extensions = vec![
            Extension::new(KEY_USAGE, der::flags(0b110_0000)).critical(),
            Extension::new(BASIC_CONSTRAINTS, der::sequence([yes])).critical(),
            Extension { id: KEY_ID, critical: None, value: Value::OwnKeyId },
        ];
        if issuer != at {
            extensions.push(Extension { id: AUTHORITY_KEY_ID, critical: None, value: Value::AuthorityKeyId });
        }
        self.certificates.push(Certificate::new(Name::new(name), issuer, self.free_key(), extensions));
        at
    }

    /// Adds a variant of a certificate, and returns its index.
    pub fn add_copy(&mut self, of: usize, change: impl FnOnce(&mut Certificate)) -> usize {
        let mut copy = self.certificates[of].clone();
        copy.serial.push(self.certificates.len() as u8);
        change(&mut copy);
        self.certificates.push(copy);
        self.certificates.len() - 1
    }

    /// A key on P-256 that the fewest certificates have.
    pub fn free_key(&self) -> usize {
        let uses = |key: &usize| self.certificates.iter().filter(|other| other.key == *key).count();
        (0..8).min_by_key(uses).unwrap_or(0)
    }

    /// The authorities above the first certificate, up to one that is its own issuer or has been there.
    pub fn authorities(&self) -> Vec<usize> {
        let mut above = Vec::new();
        let mut at = self.certificates[0].issuer;
        while at != 0 && !above.contains(&at) {
            above.push(at);
            at = self.certificates[at].issuer;
        }
        above
    }

    fn der(&self, at: usize) -> Vec<u8> {
        let certificate = &self.certificates[at];
        let authority = &self.certificates[certificate.issuer];
        let key = &KEYS[authority.key];
        let scheme = certificate.scheme.unwrap_or(key.usual_scheme());
        let [inner, outer] =
            certificate.algorithms.clone().unwrap_or_else(|| [scheme.identifier(), scheme.identifier()]);
        let version = |number| der::element(der::context_of_parts(0), &der::integer(number));
        let extension = |extension: &Extension| {
            let critical = extension.critical.map(|byte| der::element(der::BOOLEAN, &[byte]));
            let value = match &extension.value {
                Value::Der(value) => value.clone(),
                Value::OwnKeyId => der::element(der::OCTET_STRING, &certificate.key_id),
                Value::AuthorityKeyId => der::sequence([der::element(der::context(0), &authority.key_id)]),
            };
            let value = der::element(der::OCTET_STRING, &value);
            der::sequence([der::oid(extension.id), critical.unwrap_or_default(), value])
        };
        let extensions = der::sequence(certificate.extensions.iter().map(extension));
        let has_extensions = !certificate.extensions.is_empty();
        let mut signed = der::sequence([
            certificate.version.map(version).unwrap_or_default(),
            der::element(der::INTEGER, &certificate.serial),
            inner,
            certificate.issuer_name.as_ref().unwrap_or(&authority.subject).to_der(),
            der::sequence([certificate.not_before.to_der(), certificate.not_after.to_der()]),
            certificate.subject.to_der(),
            certificate.key_info.clone().unwrap_or_else(|| KEYS[certificate.key].info.clone()),
            certificate.unique_ids.clone(),
            if has_extensions { der::element(der::context_of_parts(3), &extensions) } else { Vec::new() },
        ]);
        for damage in &certificate.damage {
            signed = damage.apply(&signed);
        }
        let mut signature = der::bits(&key.sign(scheme, &signed));
        if let Some(damage) = &certificate.signature_damage {
            signature = damage.apply(&signature);
        }
        let whole = der::sequence([signed, outer, signature]);
        certificate.late_damage.iter().fold(whole, |whole, damage| damage.apply(&whole))
    }

    pub fn case(&self) -> Case {
        let ders: Vec<Vec<u8>> = (0..self.certificates.len()).map(|at| self.der(at)).collect();
        Case {
            file: self.file.text(&ders),
            shown: self.shown.iter().map(|at| ders[*at].clone()).collect(),
            dialled: self.dialled.clone(),
            allowed: self.allowed.clone(),
            now: self.now,
            revocations: Vec::new(),
        }
    }
}
