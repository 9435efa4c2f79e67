//! The core's JSON against `serde_json`, and URLs and sizes that are assembled from parts with a known meaning.
use super::{Context, refused_if};
use detcd_core::{
    ClusterId, Member, MemberId, json,
    state::member_json::{self, MemberContext},
    urls,
};
use detcd_driver::startup::text::human_size;
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
use serde_json::{Value, json};

const LETTERS: &str = "aZ /\"\\\n\r\t\u{8}\u{c}\0\u{1f}<>&é\u{2028}\u{2029}\u{ffff}\u{10000}\u{10ffff}";
const SCALARS: [&str; 9] =
    ["null", "true", "false", "0", "-0", "10", "-1.50", "2E+3", "18446744073709551615"];
/// The nesting that the parser accepts.
const DEPTH_MAX: usize = 32;

pub fn play(context: &mut Context) -> Result<(), String> {
    for _ in 0..8 {
        let text = document(2, &mut context.rng).into_bytes();
        check_parser(&text, context)?;
        for _ in 0..6 {
            check_parser(&mutated(&text, &mut context.rng), context)?;
        }
        check_writer(&string(&mut context.rng))?;
        check_url(&mut context.rng)?;
    }
    let rng = &mut context.rng;
    check_ids(rng)?;
    (0..4).try_for_each(|_| check_member(rng))?;
    let (depth, (open, close)) = (DEPTH_MAX + rng.index(2), rng.pick(&[("[", "]"), ("{\"\":", "}")]));
    let nested = format!("{}0{}", open.repeat(depth), close.repeat(depth));
    same(&nested, json::parse(nested.as_bytes()).is_some(), depth <= DEPTH_MAX)?;
    // Go replaces a lone surrogate, which serde_json rejects.
    let lone = format!("\"\\u{:x}\\u0041\"", rng.between(0xd800, 0xdfff));
    same(&lone, json::parse(lone.as_bytes()), Some(json::Value::String("\u{fffd}A".into())))?;
    let (number, (unit, name)) =
        (rng.between(1, 12), *rng.pick(&[(1, "B"), (1_000, "kB"), (1_000_000, "MB")]));
    let decimals = if number < 10 && unit > 1 { ".0" } else { "" };
    same("a size", human_size(number * unit), format!("{number}{decimals} {name}"))
}

/// Founders compute their IDs independently, from flags in any order, and etcd may be among them.
fn check_ids(rng: &mut Rng) -> Result<(), String> {
    let urls = Vec::from_iter((0..3).map(|_| format!("http://{}:2380", rng.u64())));
    let (id, time) = (MemberId::for_initial_member, rng.u64());
    same("the ID for reordered URLs", id(&rng.shuffled(urls.clone()), "a"), id(&urls, "a"))?;
    same("the ID of an added member", MemberId::for_added_member(&urls, time), id(&urls, &time.to_string()))?;
    let ids = vec![id(&urls, "a"), id(&urls, "b"), id(&urls[1..], "a")];
    ensure!(!ids[1..].contains(&ids[0]), "an ID does not depend on the token and on every URL");
    let cluster = ClusterId::from_members;
    ensure!(
        cluster(ids[1..].to_vec()) != cluster(ids.clone()),
        "a cluster's ID does not depend on every member"
    );
    same("the ID for reordered members", cluster(rng.shuffled(ids.clone())), cluster(ids))
}

fn string(rng: &mut Rng) -> String {
    let letters: Vec<char> = LETTERS.chars().collect();
    (0..rng.below(4)).map(|_| rng.pick(&letters)).collect()
}

fn escaped(text: &str) -> String {
    text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect()
}

fn literal(rng: &mut Rng) -> String {
    let text = string(rng);
    if rng.coin() { format!("\"{}\"", escaped(&text)) } else { json!(text).to_string().replace('/', "\\/") }
}

fn document(depth: u32, rng: &mut Rng) -> String {
    let (space, items) = (*rng.pick(&["", "", " ", "\r\n\t"]), 0..rng.below(4));
    let value = match rng.below(if depth == 0 { 2 } else { 4 }) {
        0 => rng.pick(&SCALARS).to_string(),
        1 => literal(rng),
        2 => format!("[{space}{}]", Vec::from_iter(items.map(|_| document(depth - 1, rng))).join(",")),
        _ => {
            let fields =
                items.map(|_| format!("{space}{}{space}:{}", literal(rng), document(depth - 1, rng)));
            format!("{{{}}}", Vec::from_iter(fields).join(","))
        }
    };
    format!("{space}{value}{space}")
}

fn mutated(text: &[u8], rng: &mut Rng) -> Vec<u8> {
    let (mut text, at, byte) =
        (text.to_vec(), rng.index(text.len()), *rng.pick(b"\"\\{}[],:+-.0e \x0c\x1f\xff"));
    match rng.below(4) {
        0 => text.truncate(at),
        1 => text.insert(at, byte),
        2 => text[at] = byte,
        _ => drop(text.drain(at..=at)),
    }
    text
}

fn check_parser(text: &[u8], context: &mut Context) -> Result<(), String> {
    let (found, shown) = (json::parse(text), text.escape_ascii().to_string());
    // Unlike `Value`, `IgnoredAny` accepts lone surrogates and huge numbers, as Go does.
    let is_valid =
        str::from_utf8(text).is_ok_and(|text| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok());
    context.count(if is_valid { "syntax: valid JSON" } else { "syntax: invalid JSON" });
    same(format!("`{shown}` is JSON"), found.is_some(), is_valid)?;
    serde_json::from_slice(text)
        .map_or(Ok(()), |expected| same(&shown, found.as_ref().and_then(converted), Some(expected)))
}

fn converted(value: &json::Value) -> Option<Value> {
    Some(match value {
        json::Value::Null => Value::Null,
        json::Value::Bool(flag) => json!(flag),
        json::Value::Number(text) => text.parse().ok()?,
        json::Value::String(text) => json!(text),
        json::Value::Array(items) => items.iter().map(converted).collect::<Option<_>>()?,
        json::Value::Object(fields) => fields
            .iter()
            .map(|(name, _)| Some((name, converted(value.get(name)?)?)))
            .collect::<Option<_>>()?,
    })
}

fn check_writer(text: &str) -> Result<(), String> {
    let mut found = String::new();
    json::write_string(text, &mut found);
    let html = ["<", ">", "&", "\u{2028}", "\u{2029}"];
    same(
        "a string",
        found,
        html.iter().fold(json!(text).to_string(), |text, it| text.replace(it, &escaped(it))),
    )
}

/// One field of a member is missing or has a random value.
fn check_member(rng: &mut Rng) -> Result<(), String> {
    let mut fields = json!({
        "id": rng.u64(), "name": string(rng), "peerURLs": [string(rng), string(rng)], "clientURLs": [string(rng)],
        "isLearner": rng.coin(),
    });
    let name = *rng.pick(&["id", "name", "peerURLs", "clientURLs", "isLearner", "isPromote", "unknown"]);
    match rng.below(8) {
        0 => fields = json!([fields]),
        1 | 2 => drop(fields.as_object_mut().map(|fields| fields.remove(name))),
        _ => {
            fields[name] =
                rng.pick(&[json!(null), json!(true), json!(-1), json!("a"), json!([]), json!([1])]).clone()
        }
    }
    let text = fields.to_string();
    let found = member_json::decode(text.as_bytes());
    same(&text, &found, &member(&fields))?;
    same(&text, member_json::decode_attributes(text.as_bytes()).is_some(), fields.is_object())?;
    let Some(mut found) = found else { return Ok(()) };
    let written = serde_json::from_slice(&member_json::encode(&found)).ok();
    if found.is_promote {
        found.member.peer_urls.clear();
    }
    same("an encoded member", written.as_ref().and_then(member), Some(found))
}

fn member(fields: &Value) -> Option<MemberContext> {
    fn nullable<T: serde::de::DeserializeOwned + Default>(value: &Value) -> Option<T> {
        serde_json::from_value::<Option<T>>(value.clone()).ok().map(Option::unwrap_or_default)
    }
    let flag = |name| fields.get(name).map_or(Some(false), Value::as_bool);
    let member = Member {
        id: MemberId(fields["id"].as_u64()?),
        name: nullable(&fields["name"])?,
        peer_urls: nullable(&fields["peerURLs"])?,
        client_urls: nullable(&fields["clientURLs"])?,
        is_learner: flag("isLearner")?,
    };
    Some(MemberContext { member, is_promote: flag("isPromote")? })
}

fn check_url(rng: &mut Rng) -> Result<(), String> {
    let mut part = |valid: &[&'static str], invalid: &[&'static str], error: &'static str| {
        if rng.permille(750) { (*rng.pick(valid), None) } else { (*rng.pick(invalid), Some(error)) }
    };
    let (scheme, bad_scheme) =
        part(&["http:", "https:", "HTTP:", "unix:", "Unixs:"], &["ftp:", ""], "scheme must be");
    let invalid =
        ["//a", "a:1", "//a:b", "//::1:2", "//[::1:2", "//[[::1]]:2", "//a b:1", "//a\u{1}:1", "//u:1@a"];
    let (host, bad_host) = part(&["//a:1", "//[::1]:2380", "//u:p@a:1", "//:1"], &invalid, "host:port");
    let (path, bad_path) = part(&["", "?a/b", "#a/b"], &["/", "/a?b"], "must not contain a path");
    let (url, lowercase) = ([scheme, host, path].concat(), scheme.to_ascii_lowercase());
    let refusal = bad_scheme.or(bad_host).or(bad_path).filter(|_| !lowercase.starts_with("unix"));
    refused_if(urls::check(&url).map_err(|bad| bad.to_string()), refusal)
        .map_err(|why| format!("{url}: {why}"))?;
    same(&url, urls::normalize(&url), [&lowercase, host, path].concat())
}
