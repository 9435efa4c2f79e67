//! Parses the parameters of a `/v2/keys` request. As in Go, form values in the body take precedence over the query
//! string.
use super::error::{Error, ErrorKind};
use crate::{protocol::drain::DrainOnDrop, transport::percent};
use http::{HeaderMap, Method, header, request::Parts};
use http_body_util::{BodyExt as _, Limited};

/// Go's limit for a form, in bytes.
const FORM_BYTES_MAX: usize = 10 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    pub recursive: bool,
    pub wait: bool,
    /// The first index to report; 0 waits for the next change.
    pub wait_index: u64,
    pub stream: bool,
    pub quorum: bool,
    pub dir: bool,
    pub value: Vec<u8>,
    pub ttl: Option<u64>,
    pub refresh: bool,
    pub prev_exist: Option<bool>,
    /// The value that the node must have; empty if not given.
    pub prev_value: Vec<u8>,
    /// The index that the node must have; 0 if not given.
    pub prev_index: u64,
    pub no_value_on_success: bool,
}

type FormPairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Parses the parameters from the query string, and from the body if it is a form.
pub async fn read_parameters(parts: &Parts, body: DrainOnDrop) -> Result<Parameters, Error> {
    let mut pairs = FormPairs::new();
    let has_form =
        [Method::POST, Method::PUT, Method::PATCH].contains(&parts.method) && is_form(&parts.headers);
    if has_form {
        let body = Limited::new(body, FORM_BYTES_MAX).collect().await;
        let body = body.map_err(|error| match error.is::<http_body_util::LengthLimitError>() {
            true => form_error(ErrorKind::InvalidForm, "http: POST too large"),
            false => form_error(ErrorKind::InvalidForm, error.to_string()),
        })?;
        parse_pairs(&mut pairs, &body.to_bytes())?;
    }
    parse_pairs(&mut pairs, parts.uri.query().unwrap_or_default().as_bytes())?;
    Parameters::from_pairs(&pairs, &parts.method)
}

fn is_form(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    kind.eq_ignore_ascii_case("application/x-www-form-urlencoded")
}

fn form_error(kind: ErrorKind, cause: impl Into<String>) -> Error {
    Error::new(kind, cause, 0)
}

fn parse_pairs(pairs: &mut FormPairs, form: &[u8]) -> Result<(), Error> {
    for pair in form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
        if pair.contains(&b';') {
            return Err(form_error(ErrorKind::InvalidForm, "invalid semicolon separator in query"));
        }
        let at = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
        let (name, value) = pair.split_at(at);
        let [name, value] = [name, value.get(1..).unwrap_or_default()].map(|text| unescape(text, b' '));
        pairs.push((name?, value?));
    }
    Ok(())
}

/// Decodes percent-escapes, and replaces each plus sign with `plus`.
pub fn unescape(text: &[u8], plus: u8) -> Result<Vec<u8>, Error> {
    if let Some(escape) = percent::find_invalid_escape(text) {
        let cause = format!("invalid URL escape {:?}", String::from_utf8_lossy(escape));
        return Err(form_error(ErrorKind::InvalidForm, cause));
    }
    let text: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { plus } else { *byte }).collect();
    Ok(percent_encoding::percent_decode(&text).collect())
}

impl Parameters {
    /// Checks the parameters in etcd's order, so that the same error is reported.
    fn from_pairs(pairs: &FormPairs, method: &Method) -> Result<Parameters, Error> {
        let text = |name: &str| {
            pairs.iter().find(|(parsed, _)| parsed == name.as_bytes()).map(|(_, value)| value.as_slice())
        };
        let invalid = |kind, name: &str| form_error(kind, format!("invalid value for \"{name}\""));
        let number_param = |kind, name| match text(name) {
            None => Ok(0),
            Some(value) => parse_number(value).ok_or_else(|| invalid(kind, name)),
        };
        let bool_param = |name| match text(name) {
            None => Ok(false),
            Some(value) => parse_bool(value).ok_or_else(|| invalid(ErrorKind::InvalidField, name)),
        };
        let optional_bool_param = |name: &str| match text(name) {
            None => Ok(None),
            Some(value) => match parse_bool(value) {
                None => Err(form_error(ErrorKind::InvalidField, format!("invalid value for {name}"))),
                parsed => Ok(parsed),
            },
        };
        let value = text("value").unwrap_or_default();
        let prev_index = number_param(ErrorKind::IndexNan, "prevIndex")?;
        let wait_index = number_param(ErrorKind::IndexNan, "waitIndex")?;
        let recursive = bool_param("recursive")?;
        // `sorted` is only validated: responses are always sorted.
        bool_param("sorted")?;
        let wait = bool_param("wait")?;
        let (dir, quorum, stream) = (bool_param("dir")?, bool_param("quorum")?, bool_param("stream")?);
        if wait && method != Method::GET {
            return Err(form_error(ErrorKind::InvalidField, r#""wait" can only be used with GET requests"#));
        }
        if text("prevValue").is_some_and(<[u8]>::is_empty) {
            return Err(form_error(ErrorKind::PrevValueRequired, r#""prevValue" cannot be empty"#));
        }
        let no_value_on_success = bool_param("noValueOnSuccess")?;
        let ttl = match text("ttl") {
            None | Some([]) => None,
            Some(value) => Some(parse_number(value).ok_or_else(|| invalid(ErrorKind::TtlNan, "ttl"))?),
        };
        let prev_exist = optional_bool_param("prevExist")?;
        let refresh = optional_bool_param("refresh")?.unwrap_or(false);
        if refresh && !value.is_empty() {
            return Err(form_error(ErrorKind::RefreshValue, "A value was provided on a refresh"));
        }
        if refresh && ttl.is_none() {
            return Err(form_error(ErrorKind::RefreshTtlRequired, "No TTL value set"));
        }
        Ok(Parameters {
            recursive,
            wait,
            wait_index,
            stream,
            quorum,
            dir,
            value: value.to_vec(),
            ttl,
            refresh,
            prev_exist,
            prev_value: text("prevValue").unwrap_or_default().to_vec(),
            prev_index,
            no_value_on_success,
        })
    }
}

fn parse_number(text: &[u8]) -> Option<u64> {
    let is_all_digits = text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| is_all_digits)?.parse().ok()
}

/// Accepts the same strings as Go's `strconv.ParseBool`.
fn parse_bool(text: &[u8]) -> Option<bool> {
    match text {
        b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True" => Some(true),
        b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(form: &str) -> Result<Parameters, (u16, String)> {
        let mut pairs = FormPairs::new();
        parse_pairs(&mut pairs, form.as_bytes())
            .and_then(|()| Parameters::from_pairs(&pairs, &Method::PUT))
            .map_err(|error| (error.kind as u16, error.cause))
    }

    #[test]
    fn forms_are_unescaped_and_the_first_value_counts() {
        let parsed = parse("value=a+b%2B%c3%a9&value=x&ttl=5&prevExist=0&dir=T&&ttl=").unwrap();
        assert_eq!(parsed.value, "a b+é".as_bytes());
        assert_eq!((parsed.ttl, parsed.prev_exist, parsed.dir), (Some(5), Some(false), true));
        assert_eq!(parse("ttl=&unknown").unwrap(), Parameters::default());
    }

    #[test]
    fn invalid_forms_have_etcds_errors() {
        for (form, code, cause) in [
            ("value=%zz", 210, r#"invalid URL escape "%zz""#),
            ("ttl=-1", 202, r#"invalid value for "ttl""#),
            ("prevIndex=", 203, r#"invalid value for "prevIndex""#),
            ("dir=yes", 209, r#"invalid value for "dir""#),
            ("wait=true", 209, r#""wait" can only be used with GET requests"#),
            ("prevValue=", 201, r#""prevValue" cannot be empty"#),
            ("prevExist=x", 209, "invalid value for prevExist"),
            ("refresh=true&value=x&ttl=1", 211, "A value was provided on a refresh"),
            ("refresh=true", 212, "No TTL value set"),
        ] {
            assert_eq!(parse(form), Err((code, cause.to_string())), "{form}");
        }
    }
}
