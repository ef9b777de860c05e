//! Converts the values of configuration keys from and to TOML.
//!
//! Invariant: parsing a formatted value gives the same value.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use punctual_base::address::{after_http_scheme, is_host_and_port};
use punctual_raft::net::PeerSecrets;
use toml::de::DeValue;

use super::value;
use super::{ClockMode, LogFormat};

/// Formats a number or boolean, which needs no quotes.
#[allow(clippy::unnecessary_wraps, reason = "the form of `Key::get`")]
pub(super) fn plain(value: impl Display) -> Option<String> {
    Some(value.to_string())
}

pub(super) fn quoted(text: impl Display) -> Option<String> {
    serde_json::to_string(&text.to_string()).ok()
}

pub(super) fn path_of(path: Option<&Path>) -> Option<String> {
    quoted(path?.display())
}

pub(super) fn list(texts: &[String]) -> Option<String> {
    serde_json::to_string(texts).ok()
}

/// Formats `items` as a TOML list of inline tables. Returns `None` if there are none.
pub(super) fn tables_of<T: serde::Serialize>(items: &[T]) -> Option<String> {
    let value = toml::Value::try_from(items).ok()?;
    (!items.is_empty()).then(|| value.to_string())
}

pub(super) fn list_of<T: serde::de::DeserializeOwned>(v: &DeValue<'_>) -> Result<Vec<T>, String> {
    let DeValue::Array(items) = v else {
        return Err(format!("is {}; write a list in brackets", v.type_str()));
    };
    let read = |(item, number): (&toml::Spanned<DeValue<'_>>, usize)| {
        T::deserialize(toml::de::ValueDeserializer::from(item.clone()))
            .map_err(|why| format!("entry {number}: {}", why.message()))
    };
    items.iter().zip(1..).map(read).collect()
}

pub(super) fn span_of(span: Duration) -> Option<String> {
    quoted(value::show_duration(span))
}

pub(super) fn size_of(bytes: u64) -> Option<String> {
    quoted(value::show_size(bytes))
}

pub(super) fn text(v: &DeValue<'_>) -> Result<String, String> {
    let t = v
        .as_str()
        .ok_or_else(|| format!("is {}; write a string in quotes", v.type_str()))?;
    if t.is_empty() {
        return Err("is empty".into());
    }
    Ok(t.to_owned())
}

pub(super) fn secrets(v: &DeValue<'_>) -> Result<PeerSecrets, String> {
    PeerSecrets::read(&text(v)?)
}

pub(super) fn boolean(v: &DeValue<'_>) -> Result<bool, String> {
    v.as_bool()
        .ok_or_else(|| format!("is {}; write true or false without quotes", v.type_str()))
}

pub(super) fn integer(v: &DeValue<'_>, min: u64, max: u64) -> Result<u64, String> {
    let i = v
        .as_integer()
        .ok_or_else(|| format!("is {}; write a whole number without quotes", v.type_str()))?;
    let digits: String = i.as_str().chars().filter(|c| *c != '_').collect();
    u64::from_str_radix(&digits, i.radix())
        .ok()
        .filter(|n| (min..=max).contains(n))
        .ok_or_else(|| format!("{digits} is out of range"))
}

pub(super) fn count(v: &DeValue<'_>, min: u32, max: u32) -> Result<u32, String> {
    let n = integer(v, min.into(), max.into())?;
    u32::try_from(n).map_err(|_| format!("{n} is out of range"))
}

pub(super) fn span(v: &DeValue<'_>, min_ms: u64, max_ms: u64) -> Result<Duration, String> {
    let d = value::duration(&text(v)?)?;
    let within = Duration::from_millis(min_ms)..=Duration::from_millis(max_ms);
    if within.contains(&d) {
        Ok(d)
    } else {
        Err(format!("{} is out of range", value::show_duration(d)))
    }
}

pub(super) fn bytes(v: &DeValue<'_>, min: u64, max: u64) -> Result<u64, String> {
    if v.is_integer() {
        return integer(v, min, max);
    }
    let t = text(v)?;
    let n = value::size(&t)?;
    if (min..=max).contains(&n) {
        Ok(n)
    } else {
        Err(format!("{t:?} is out of range"))
    }
}

pub(super) fn address(v: &DeValue<'_>) -> Result<SocketAddr, String> {
    let t = text(v)?;
    t.parse()
        .map_err(|_| format!("{t:?} is not an address with a port; write \"127.0.0.1:7070\""))
}

pub(super) fn host_port(v: &DeValue<'_>) -> Result<String, String> {
    let t = text(v)?;
    if is_host_and_port(&t) && !t.contains('/') {
        Ok(t)
    } else {
        Err(format!("{t:?} is not host:port; write \"10.0.0.1:7170\""))
    }
}

pub(super) fn url(v: &DeValue<'_>) -> Result<String, String> {
    let t = text(v)?;
    let url = t.trim_end_matches('/');
    match after_http_scheme(url) {
        Some(host) if !host.is_empty() && !host.contains('/') => Ok(url.to_owned()),
        _ => Err(format!(
            "{t:?} is not the URL of a node; write \"http://10.0.0.1:7070\""
        )),
    }
}

pub(super) fn hosts(v: &DeValue<'_>) -> Result<Vec<String>, String> {
    hosts_like(v, "")
}

/// Parses a list of host names, in which `*.example.com` matches all subdomains.
pub(super) fn host_patterns(v: &DeValue<'_>) -> Result<Vec<String>, String> {
    hosts_like(v, "*.")
}

/// Parses a list of host names, each of which may start with `prefix`.
fn hosts_like(v: &DeValue<'_>, prefix: &str) -> Result<Vec<String>, String> {
    let DeValue::Array(items) = v else {
        return Err(format!("is {}; write a list in brackets", v.type_str()));
    };
    let host = |item: &toml::Spanned<DeValue<'_>>| {
        let t = text(item.get_ref())?;
        let is_host = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
        let name = t.strip_prefix(prefix).unwrap_or(&t);
        match !name.is_empty() && name.bytes().all(is_host) {
            true => Ok(t),
            false => Err(format!("{t:?} is not a host name")),
        }
    };
    items.iter().map(host).collect()
}

pub(super) fn name(v: &DeValue<'_>) -> Result<String, String> {
    let t = text(v)?;
    let fits = t.len() <= 64
        && t.bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b));
    if fits {
        Ok(t)
    } else {
        Err(format!("{t:?} is not a valid name"))
    }
}

pub(super) fn clock(v: &DeValue<'_>) -> Result<ClockMode, String> {
    match text(v)?.as_str() {
        "system" => Ok(ClockMode::System),
        "manual" => Ok(ClockMode::Manual),
        other => Err(format!("{other:?} is not a valid clock")),
    }
}

pub(super) fn log_format(v: &DeValue<'_>) -> Result<LogFormat, String> {
    match text(v)?.as_str() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        other => Err(format!("{other:?} is not a valid log format")),
    }
}
