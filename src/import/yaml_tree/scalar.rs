//! Converts YAML scalars to JSON values, and quotes values so that YAML reads them back unchanged.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// Parses an unquoted scalar in a manifest. It is a string unless it is `null`, `true`, `false` or a JSON number.
pub(super) fn of_manifest(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => text.parse().map_or_else(|_| text.into(), Value::Number),
    }
}

/// An unquoted scalar as `kubectl` reads it (YAML 1.1): `no` is false and `0644` is octal.
pub(super) fn of_kubectl(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "y" | "Y" => {
            json!(true)
        }
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "n" | "N" => {
            json!(false)
        }
        _ => number(text).unwrap_or_else(|| json!(text)),
    }
}

fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let whole = bases.iter().find_map(|(prefix, radix)| {
        let digits = digits.strip_prefix(prefix)?;
        let size = u64::from_str_radix(digits, *radix).ok();
        let size = size.filter(|_| !digits.starts_with('+'))?;
        match text.starts_with('-') {
            true => 0_i64.checked_sub_unsigned(size).map(Value::from),
            false => Some(Value::from(size)),
        }
    });
    whole.or_else(|| {
        // `kubectl` writes `1.0` and `1e3` without a fraction, so they are valid where a whole number is required.
        let float = text.parse::<f64>().ok().filter(|float| float.is_finite())?;
        let whole = float.to_string().parse::<i64>();
        Some(whole.map_or_else(|_| json!(float), Value::from))
    })
}

/// Parses a scalar that has a standard YAML tag, such as `!!int`. Returns `None` if the text is not of that type.
pub(super) fn tagged(tag: &str, text: &str) -> Option<Value> {
    match tag {
        "str" | "timestamp" => Some(text.into()),
        "int" | "float" => number(text),
        "bool" => Some(of_kubectl(text)).filter(Value::is_boolean),
        "null" => Some(of_kubectl(text)).filter(Value::is_null),
        "binary" => {
            let bytes = STANDARD.decode(text.split_whitespace().collect::<String>());
            Some(String::from_utf8_lossy(&bytes.ok()?).into())
        }
        _ => None,
    }
}

/// Formats a value as one line of JSON that is also valid YAML. It escapes the characters that only JSON allows in
/// strings.
#[must_use]
pub fn quote(value: &Value) -> String {
    let mut quoted = String::new();
    for c in value.to_string().chars() {
        match c {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => quoted.push(c),
        }
    }
    quoted
}
