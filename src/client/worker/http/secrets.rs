//! Looks up secrets by name, and signs webhook requests.
//!
//! Invariant: errors may name a secret, but never contain its value.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use punctual_wire::http_call::is_secret_name;

/// Prefix of the environment variables that hold secrets.
const VARIABLE: &str = "PUNCTUAL_SECRET_";

/// The secrets directory, with one file per secret, named after the secret. Tenants other than `default` use a
/// subdirectory with the tenant's name.
#[derive(Clone, Debug, Default)]
pub(super) struct Secrets(pub(super) Option<PathBuf>);

/// The path of a tenant's secret within a directory of secrets.
pub(in crate::worker) fn file_of(tenant: &str, name: &str) -> String {
    match tenant {
        "default" => name.to_owned(),
        _ => format!("{tenant}/{name}"),
    }
}

impl Secrets {
    /// Whether the tenant has a file for this secret, even one that cannot be read.
    pub(super) fn has_file(&self, tenant: &str, name: &str) -> bool {
        self.0
            .as_ref()
            .is_some_and(|dir| dir.join(file_of(tenant, name)).exists())
    }

    /// Reads the current value of a tenant's secret, without surrounding whitespace.
    pub(super) fn value(&self, tenant: &str, name: &str) -> Result<String, String> {
        if !is_secret_name(name) {
            return Err(
                "the name of a secret may contain only letters, digits, '_' and '-'".into(),
            );
        }
        let is_default = tenant == "default";
        if let Some(value) = variable(name).filter(|_| is_default) {
            return Ok(punctual_wire::text::trim(&value).to_owned());
        }
        let file = file_of(tenant, name);
        let Some(dir) = &self.0 else {
            return Err(format!(
                "secret {name} was not found; put it in the file {file} in the secrets directory (http_calls.secrets on the nodes, or --secrets DIR on a worker)"
            ));
        };
        let value = punctual_wire::text::read_secret(dir.join(&file));
        value.map_err(|why| format!("secret {file} cannot be read: {why}"))
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "a secret is read for each call, so that nothing holds it that could show it"
)]
fn variable(name: &str) -> Option<String> {
    std::env::var(format!("{VARIABLE}{name}")).ok()
}

/// Builds the Standard Webhooks signature headers for a body. `at` is Unix time in seconds. A secret that starts with
/// `whsec_` is Base64, as in that specification. Any other secret is used as it is.
pub(super) fn sign(
    secret: &str,
    id: &str,
    at: u64,
    body: &[u8],
) -> Result<[(&'static str, String); 3], String> {
    let key = match secret.strip_prefix("whsec_") {
        // Accept Base64 without padding, as the Standard Webhooks reference libraries do.
        Some(encoded) => STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')),
        None => Ok(secret.as_bytes().to_vec()),
    };
    let key =
        key.map_err(|_| "the signing secret starts with whsec_, but the rest is not valid Base64")?;
    let mac = Hmac::<Sha256>::new_from_slice(&key);
    let mut mac = mac.map_err(|_| "the signing secret cannot be used as an HMAC key")?;
    mac.update(format!("{id}.{at}.").as_bytes());
    mac.update(body);
    let signature = STANDARD.encode(mac.finalize().into_bytes());
    Ok([
        ("webhook-id", id.to_owned()),
        ("webhook-timestamp", at.to_string()),
        ("webhook-signature", format!("v1,{signature}")),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::http::placeholders::SecretExpander;

    /// Expected values come from `openssl dgst -sha256 -mac HMAC`.
    #[test]
    fn signatures_are_those_of_standard_webhooks() {
        let body = br#"{"test": 2432232314}"#;
        for (secret, expected) in [
            (
                "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
                "g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
            ),
            ("plain text", "jqwBeuO37ldYigaSHqcC7YjqBJtOOulPztOWrj1DjXA="),
        ] {
            let signed = sign(secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, body);
            let [id, at, signature] = signed.unwrap();
            assert_eq!(id, ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek".into()));
            assert_eq!(at, ("webhook-timestamp", "1614265330".into()));
            assert_eq!(signature, ("webhook-signature", format!("v1,{expected}")));
        }
        let wrong = sign("whsec_s3cret!", "id", 0, body).unwrap_err();
        assert!(!wrong.contains("s3cret"), "{wrong}");
    }

    #[test]
    fn placeholders_are_replaced_by_secret_values() {
        let dir = std::env::temp_dir().join(format!("punctual-secrets-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("api_key"), "\u{feff}s3cret \r\n").unwrap();
        let secrets = Secrets(Some(dir.clone()));
        for (text, expected) in [
            ("Bearer ${api_key}", "Bearer s3cret"),
            ("${api_key}${api_key}", "s3crets3cret"),
            ("none", "none"),
            ("$5 {a} ${open", "$5 {a} ${open"),
        ] {
            assert_eq!(
                SecretExpander::new(&secrets, "default")
                    .header(text)
                    .as_deref(),
                Ok(expected)
            );
        }
        std::fs::create_dir_all(dir.join("acme")).unwrap();
        std::fs::write(dir.join("acme/api_key"), "theirs").unwrap();
        assert_eq!(secrets.value("acme", "api_key").as_deref(), Ok("theirs"));
        assert!(
            secrets.value("other", "api_key").is_err(),
            "not that of default"
        );
        for name in ["absent", "", "../api_key", "a/b", "."] {
            let refused = SecretExpander::new(&secrets, "default")
                .header(&format!("${{{name}}}"))
                .unwrap_err();
            assert!(!refused.contains("s3cret"), "{refused}");
        }
        std::fs::remove_dir_all(dir).unwrap();
        let told = Secrets(None).value("default", "api_key").unwrap_err();
        assert!(told.contains("--secrets"), "{told}");
    }
}
