//! Finds a chain from a shown certificate to a trusted one, in the way of Go's `Certificate.Verify`.
use crate::{
    Certificate, Error, Purpose, Roots, constraints,
    extensions::{BasicConstraints, Use},
    policy,
    quote::quote,
};
use std::collections::{BTreeMap, BTreeSet};

/// Bounds the work for certificates with many issuers of the same name.
const SIGNATURE_CHECKS_MAX: u32 = 100;

/// Maximum length of a serial number in an error text. RFC 5280 permits 20 bytes.
const SHOWN_SERIAL_MAX: usize = 64;

const TOO_MANY_CHECKS: &str =
    "x509: signature check attempts limit reached while verifying certificate chain";

/// Certificates by subject, each once.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    certificates: Vec<Certificate>,
    by_subject: BTreeMap<Vec<u8>, Vec<usize>>,
    known: BTreeSet<Vec<u8>>,
}

impl Pool {
    pub fn add(&mut self, certificate: Certificate) {
        if self.known.insert(certificate.der.clone()) {
            let index = self.certificates.len();
            self.by_subject.entry(certificate.subject.clone()).or_default().push(index);
            self.certificates.push(certificate);
        }
    }

    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    fn contains(&self, certificate: &Certificate) -> bool {
        self.known.contains(&certificate.der)
    }

    /// The certificates with the name of `of`'s issuer. Those whose key has the id that `of` names come first.
    fn issuers(&self, of: &Certificate) -> Vec<&Certificate> {
        let named = self.by_subject.get(&of.issuer).into_iter().flatten();
        let mut issuers: Vec<&Certificate> = named.map(|index| &self.certificates[*index]).collect();
        issuers.sort_by_key(|issuer| match (&issuer.subject_key_id, &of.authority_key_id) {
            (own, wanted) if own == wanted => 0,
            (own, wanted) if own.is_empty() || wanted.is_empty() => 1,
            _ => 2,
        });
        issuers
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IssuerRole {
    Intermediate,
    Trusted,
}

struct Search<'a> {
    trusted: &'a Pool,
    shown: &'a Pool,
    now: i64,
    checks: u32,
    found: Vec<Vec<&'a Certificate>>,
}

pub fn verify(
    leaf: &Certificate,
    shown: &Pool,
    roots: &Roots,
    purpose: Purpose,
    name: Option<&str>,
    now: i64,
) -> Result<(), Error> {
    check(leaf, None, &[], now)?;
    if let Some(name) = name {
        leaf.verify_hostname(name)?;
    }
    let mut search = Search { trusted: &roots.0, shown, now, checks: 0, found: Vec::new() };
    let chains = match roots.0.contains(leaf) {
        true => vec![vec![leaf]],
        false => {
            search.extend(&[leaf])?;
            search.found
        }
    };
    let (mut without_policy, mut for_others, mut not_permitted) = (0, 0, None);
    for chain in &chains {
        if !policy::is_valid(chain) {
            without_policy += 1;
        } else if !is_for(chain, purpose) {
            for_others += 1;
        } else if let Err(why) = constraints::check_chain(chain) {
            not_permitted.get_or_insert(why);
        } else {
            return Ok(());
        }
    }
    Err(match (not_permitted, for_others, without_policy) {
        (Some(why), ..) => Error(format!(
            "x509: a root or intermediate certificate is not authorized to sign for this name: {why}"
        )),
        (None, 1.., 0) => Error::new("x509: certificate specifies an incompatible key usage"),
        (None, 0, _) => Error(format!(
            "x509: no valid chains built: {without_policy} candidate chains with invalid policies"
        )),
        (None, ..) => Error(format!(
            "x509: no valid chains built: {for_others} candidate chains with incompatible key usage, \
             {without_policy} candidate chains with invalid policies"
        )),
    })
}

/// Checks that the certificate can be the next issuer of `chain`, or its leaf if it has no role as an issuer.
fn check(
    certificate: &Certificate,
    role: Option<IssuerRole>,
    chain: &[&Certificate],
    now: i64,
) -> Result<(), Error> {
    if certificate.has_unknown_critical_extension {
        return Err(Error::new("x509: unhandled critical extension"));
    }
    certificate.check_time(now)?;
    let constraints = certificate.basic_constraints;
    if role == Some(IssuerRole::Intermediate)
        && !constraints.is_some_and(|constraints| constraints.is_authority)
    {
        return Err(Error::new("x509: certificate is not authorized to sign other certificates"));
    }
    // The leaf does not count.
    let below = chain.len().saturating_sub(1) as u64;
    match constraints {
        Some(BasicConstraints { path_length: Some(max), .. }) if below > max => {
            Err(Error::new("x509: too many intermediates for path length constraint"))
        }
        _ => Ok(()),
    }
}

impl<'a> Search<'a> {
    /// Adds all complete chains that begin with `chain`.
    fn extend(&mut self, chain: &[&'a Certificate]) -> Result<(), Error> {
        let Some(last) = chain.last() else { return Ok(()) };
        let (trusted, shown) = (self.trusted, self.shown);
        let issuers = trusted.issuers(last).into_iter().map(|issuer| (issuer, IssuerRole::Trusted));
        let issuers =
            issuers.chain(shown.issuers(last).into_iter().map(|issuer| (issuer, IssuerRole::Intermediate)));
        let before = self.found.len();
        let mut error = None;
        let mut hint = None;
        for (issuer, role) in issuers {
            self.checks += 1;
            if self.checks > SIGNATURE_CHECKS_MAX {
                error = Some(Error::new(TOO_MANY_CHECKS));
                break;
            }
            if issuer.public_key.is_none() || is_in(chain, issuer) {
                continue;
            }
            if let Err(why) = last.check_signature_from(issuer) {
                hint.get_or_insert((why, issuer));
                continue;
            }
            error = check(issuer, Some(role), chain, self.now).err();
            if let Some(why) = &error {
                hint.get_or_insert((why.clone(), issuer));
                continue;
            }
            let longer = [chain, &[issuer]].concat();
            match role {
                IssuerRole::Trusted => self.found.push(longer),
                IssuerRole::Intermediate => error = self.extend(&longer).err(),
            }
            if error.as_ref().is_some_and(|error| error.0 == TOO_MANY_CHECKS) {
                break;
            }
        }
        match self.found.len() > before {
            true => Ok(()),
            false => Err(error.unwrap_or_else(|| unknown_issuer(hint))),
        }
    }
}

fn unknown_issuer(hint: Option<(Error, &Certificate)>) -> Error {
    let Some((why, issuer)) = hint else { return Error::new(Error::UNKNOWN_ISSUER) };
    let name = match (issuer.common_name.as_str(), issuer.organization.as_str()) {
        ("", "") if issuer.serial.len() <= SHOWN_SERIAL_MAX => format!("serial:{}", decimal(&issuer.serial)),
        ("", "") => format!("serial:{} bytes", issuer.serial.len()),
        ("", organization) => organization.to_string(),
        (name, _) => name.to_string(),
    };
    Error(format!(
        "{} (possibly because of {} while trying to verify candidate authority certificate {})",
        Error::UNKNOWN_ISSUER,
        quote(why.0),
        quote(name)
    ))
}

fn decimal(number: &[u8]) -> String {
    let mut digits = vec![0u32];
    for byte in number {
        let mut carry = u32::from(*byte);
        for digit in &mut digits {
            let value = *digit * 256 + carry;
            (*digit, carry) = (value % 10, value / 10);
        }
        while carry > 0 {
            digits.push(carry % 10);
            carry /= 10;
        }
    }
    digits.iter().rev().map(u32::to_string).collect()
}

/// Whether the chain has this subject with this key. Authorities that certify each other would form loops.
fn is_in(chain: &[&Certificate], candidate: &Certificate) -> bool {
    let same = |certificate: &&&Certificate| {
        certificate.subject == candidate.subject && certificate.public_key_info == candidate.public_key_info
    };
    for certificate in chain.iter().filter(same) {
        match (&certificate.alternative_names, &candidate.alternative_names) {
            (None, None) => return true,
            (None, Some(_)) | (Some(_), None) => return false,
            (one, other) if one == other => return true,
            _ => {}
        }
    }
    false
}

/// Whether every certificate that lists purposes lists this one.
fn is_for(chain: &[&Certificate], purpose: Purpose) -> bool {
    chain.iter().all(|certificate| {
        let is_for = |of: &Use| *of == Use::Any || *of == Use::Only(purpose);
        certificate.uses.is_empty() || certificate.uses.iter().any(is_for)
    })
}

impl Certificate {
    fn check_signature_from(&self, issuer: &Certificate) -> Result<(), Error> {
        let is_authority = match issuer.basic_constraints {
            Some(constraints) => constraints.is_authority,
            // Certificates before version 3 have no extensions.
            None => issuer.version < 3,
        };
        if !is_authority || !issuer.may_sign_certificates {
            return Err(Error::new(
                "x509: invalid signature: parent certificate cannot sign this kind of certificate",
            ));
        }
        match &issuer.public_key {
            None => Err(Error::new("x509: cannot verify signature: algorithm unimplemented")),
            Some(key) => key.verify(self.algorithm, &self.signed, &self.signature),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_numbers_are_decimal() {
        assert_eq!(decimal(&[]), "0");
        assert_eq!(decimal(&[1, 0]), "256");
        assert_eq!(decimal(&u128::MAX.to_be_bytes()), u128::MAX.to_string());
    }
}
