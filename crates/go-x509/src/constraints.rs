//! The names that an authority may certify.
use crate::{
    Certificate, Error,
    der::{Reader, SEQUENCE, constructed, context},
    mailbox::Mailbox,
    network::Networks,
    quote::quote,
    uri,
};
use std::net::IpAddr;

pub const EMAIL: u8 = context(1);
pub const DNS: u8 = context(2);
pub const URI: u8 = context(6);
pub const ADDRESS: u8 = context(7);

#[derive(Clone, Debug, Default)]
struct Names {
    domains: Vec<String>,
    networks: Networks,
    emails: Vec<String>,
    uri_domains: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Constraints {
    permitted: Names,
    excluded: Names,
    /// Whether the constraints have names of a kind that is not checked.
    pub has_others: bool,
}

impl Constraints {
    pub fn read(input: &[u8]) -> Result<Constraints, Error> {
        let invalid = || Error::new("x509: invalid NameConstraints extension");
        let mut outer = Reader(input);
        let mut lists = outer.read(SEQUENCE).filter(|_| outer.is_empty()).ok_or_else(invalid)?;
        let permitted = lists.optional(constructed(0)).ok_or_else(invalid)?.unwrap_or_default();
        let excluded = lists.optional(constructed(1)).ok_or_else(invalid)?.unwrap_or_default();
        if !lists.is_empty() {
            return Err(invalid());
        }
        if permitted.is_empty() && excluded.is_empty() {
            return Err(Error::new("x509: empty name constraints extension"));
        }
        let mut constraints = Constraints::default();
        constraints.permitted = Names::read(permitted, &mut constraints.has_others)?;
        constraints.excluded = Names::read(excluded, &mut constraints.has_others)?;
        Ok(constraints)
    }
}

impl Names {
    fn read(mut list: Reader<'_>, has_others: &mut bool) -> Result<Names, Error> {
        let mut names = Names::default();
        while !list.is_empty() {
            let name = list.read(SEQUENCE).and_then(|mut subtree| subtree.any());
            let name = name.ok_or(Error::new("x509: invalid NameConstraints extension"))?;
            let text = || {
                let text = str::from_utf8(name.content.0).ok().filter(|text| text.is_ascii());
                text.map(str::to_string).ok_or_else(|| {
                    let shown = quote(name.content.0);
                    Error(format!(
                        "x509: invalid constraint value: x509: {shown} cannot be encoded as an IA5String"
                    ))
                })
            };
            match name.tag {
                DNS => {
                    let domain = text()?;
                    if !is_domain(&domain) {
                        return Err(Error(format!(
                            "x509: failed to parse dnsName constraint {}",
                            quote(domain)
                        )));
                    }
                    names.domains.push(domain);
                }
                ADDRESS => names.networks.add(name.content.0)?,
                EMAIL => {
                    let email = text()?;
                    let is_valid = match email.contains('@') {
                        true => Mailbox::new(&email).is_some(),
                        false => is_domain(&email),
                    };
                    if !is_valid {
                        return Err(Error(format!(
                            "x509: failed to parse rfc822Name constraint {}",
                            quote(email)
                        )));
                    }
                    names.emails.push(email);
                }
                URI => {
                    let domain = text()?;
                    if domain.parse::<IpAddr>().is_ok() {
                        return Err(Error(format!(
                            "x509: failed to parse URI constraint {}: cannot be IP address",
                            quote(domain)
                        )));
                    }
                    if !is_domain(&domain) {
                        return Err(Error(format!("x509: failed to parse URI constraint {}", quote(domain))));
                    }
                    names.uri_domains.push(domain);
                }
                _ => *has_others = true,
            }
        }
        // The widest constraint comes first, since Go's errors name that one.
        names.domains.sort_by_key(String::len);
        names.uri_domains.sort_by_key(String::len);
        names.emails.sort_by_key(|email| (!email.contains('@'), email.len()));
        names.networks.sort();
        Ok(names)
    }
}

/// Whether this is a domain in the form of constraints: a dot at the beginning stands for at least one more label.
pub fn is_domain(name: &str) -> bool {
    let labels = name.strip_prefix('.').unwrap_or(name);
    name.is_empty()
        || labels
            .split('.')
            .all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Whether this is a domain in the form of certified names.
fn is_name(name: &str) -> bool {
    is_domain(name) && !name.starts_with('.')
}

/// Whether the domain is the constraint's, or below it.
fn is_below(constraint: &str, domain: &str) -> bool {
    let Some(begin) = domain.len().checked_sub(constraint.len()) else { return false };
    let is_label = begin == 0
        || constraint.is_empty()
        || constraint.starts_with('.')
        || domain.as_bytes()[begin - 1] == b'.';
    is_label && domain.as_bytes()[begin..].eq_ignore_ascii_case(constraint.as_bytes())
}

/// Whether a wildcard covers the excluded name. Letters behind the `*` do not count.
fn covers(domain: &str, excluded: &str) -> bool {
    let parent = |name: &str| name.find('.').map(|dot| name[dot..].to_ascii_lowercase());
    domain.starts_with('*') && parent(domain).is_some_and(|own| parent(excluded) == Some(own))
}

fn check(
    kind: &str,
    name: impl AsRef<[u8]>,
    is_permitted: bool,
    excluded: Option<impl ToString>,
) -> Result<(), String> {
    match excluded {
        _ if !is_permitted => Err(format!("{kind} {} is not permitted by any constraint", quote(name))),
        Some(excluded) => {
            Err(format!("{kind} {} is excluded by constraint {}", quote(name), quote(excluded.to_string())))
        }
        None => Ok(()),
    }
}

fn check_domain(
    kind: &str,
    name: &str,
    domain: &str,
    permitted: &[String],
    excluded: &[String],
) -> Result<(), String> {
    let contains = |constraint: &&String| is_below(constraint, domain);
    let is_permitted = permitted.is_empty() || permitted.iter().any(|constraint| contains(&constraint));
    let excluded = excluded.iter().find(|constraint| contains(constraint) || covers(domain, constraint));
    check(kind, name, is_permitted, excluded)
}

fn is_mailbox_below(constraint: &str, mailbox: &Mailbox) -> bool {
    match constraint.contains('@') {
        true => Mailbox::new(constraint).as_ref() == Some(mailbox),
        false => is_below(constraint, &mailbox.domain),
    }
}

impl Constraints {
    fn check(&self, names: &Certified<'_>) -> Result<(), String> {
        let Constraints { permitted, excluded, .. } = self;
        for address in &names.certificate.addresses {
            let shown = address.to_canonical().to_string();
            let is_permitted = permitted.networks.is_empty() || permitted.networks.find(*address).is_some();
            check("IP address", shown, is_permitted, excluded.networks.find(*address))?;
        }
        for domain in &names.certificate.dns_names {
            if !is_name(domain) {
                return Err(format!("x509: cannot parse dnsName {}", quote(domain)));
            }
            check_domain("DNS name", domain, domain, &permitted.domains, &excluded.domains)?;
        }
        for (uri, host) in &names.uris {
            if !is_name(host) {
                return Err(format!("x509: internal error: URI SAN {} failed to parse", quote(uri)));
            }
            check_domain("URI", uri, host, &permitted.uri_domains, &excluded.uri_domains)?;
        }
        for mailbox in &names.emails {
            let contains = |constraint: &String| is_mailbox_below(constraint, mailbox);
            let is_permitted = permitted.emails.is_empty() || permitted.emails.iter().any(contains);
            let is_excluded =
                |constraint: &&String| contains(constraint) || covers(&mailbox.domain, constraint);
            // An error shows a whole address as the certificate spells it.
            let text = String::from_utf8_lossy(&mailbox.text()).into_owned();
            let excluded = excluded.emails.iter().find(is_excluded);
            let excluded =
                excluded.map(|constraint| if constraint.contains('@') { &text } else { constraint });
            check("email address", mailbox.text(), is_permitted, excluded)?;
        }
        Ok(())
    }
}

/// The names in a certificate, in the form that constraints are compared with.
struct Certified<'a> {
    certificate: &'a Certificate,
    uris: Vec<(&'a str, String)>,
    emails: Vec<Mailbox>,
}

impl Certified<'_> {
    fn new(certificate: &Certificate) -> Result<Certified<'_>, String> {
        let uris = certificate.uris.iter().map(|uri| Ok((uri.as_str(), constrained_host(uri)?)));
        let emails = certificate.emails.iter().map(|email| {
            Mailbox::new(email).ok_or_else(|| format!("cannot parse rfc822Name {}", quote(email)))
        });
        Ok(Certified {
            certificate,
            uris: uris.collect::<Result<_, String>>()?,
            emails: emails.collect::<Result<_, String>>()?,
        })
    }
}

fn constrained_host(uri: &str) -> Result<String, String> {
    let host = uri::host(uri)?;
    if host.is_empty() {
        return Err(format!("URI with empty host ({}) cannot be matched against constraints", quote(uri)));
    }
    let name = match host.rsplit_once(':') {
        Some((name, _port)) if !host.ends_with(']') => name,
        _ => &host,
    };
    if name != host && !name.starts_with('[') && name.contains([':', ']']) {
        let why = if name.contains(':') { "too many colons" } else { "unexpected ']'" };
        return Err(format!("cannot parse URI host {}: address {host}: {why} in address", quote(&host)));
    }
    match name.starts_with('[') || name.parse::<IpAddr>().is_ok() {
        true => Err(format!("URI with IP ({}) cannot be matched against constraints", quote(uri))),
        false => Ok(name.to_string()),
    }
}

/// Checks the names in each certificate against the constraints of those above it. `chain` begins with the leaf.
pub fn check_chain(chain: &[&Certificate]) -> Result<(), String> {
    for (index, certificate) in chain.iter().enumerate() {
        let mut above = chain[index + 1..].iter().filter_map(|issuer| issuer.constraints.as_ref()).peekable();
        if certificate.alternative_names.is_none() || above.peek().is_none() {
            continue;
        }
        let names = Certified::new(certificate)?;
        above.try_for_each(|constraints| constraints.check(&names))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bracket_is_refused_only_beside_a_port() {
        assert!(constrained_host("x://a]b:1").unwrap_err().ends_with("a]b:1: unexpected ']' in address"));
        assert_eq!(constrained_host("x://a]b").unwrap(), "a]b");
    }

    #[test]
    fn a_constraint_covers_the_names_below_it() {
        for (constraint, domain, expected) in [
            ("example.com", "example.com", true),
            ("example.com", "a.Example.com", true),
            ("example.com", "anexample.com", false),
            (".example.com", "a.example.com", true),
            (".example.com", "example.com", false),
            ("", "a", true),
        ] {
            assert_eq!(is_below(constraint, domain), expected, "{constraint} {domain}");
        }
        assert!(covers("*.example.com", "a.example.com"));
        assert!(!covers("*.example.com", "a.b.example.com"));
    }
}
