//! Reads the secrets of a command from files.
//!
//! Invariant: errors may name a secret, but never contain its value.

use std::path::Path;

use punctual_wire::http_call::is_secret_name;

/// Linux cannot start a program with an environment variable of 128 KiB or more.
const SECRET_BYTES_MAX: usize = 64 << 10;

/// Reads a tenant's secret, without surrounding whitespace. Unlike for HTTP jobs, the environment is never consulted.
pub(super) fn read(directory: Option<&Path>, tenant: &str, name: &str) -> Result<String, String> {
    if !is_secret_name(name) {
        return Err("the name of a secret may contain only letters, digits, '_' and '-'".into());
    }
    let directory = directory.ok_or_else(|| {
        format!("the command needs the secret {name}; start the worker with --command-secrets DIR")
    })?;
    let path = directory.join(crate::worker::http::secret_file(tenant, name));
    let failed = |why: &str| {
        format!(
            "secret {name} cannot be read from {}: {why}",
            path.display()
        )
    };
    if path.exists() && !path.is_file() {
        return Err(failed("it is not a regular file"));
    }
    let value = punctual_wire::text::read_secret(&path).map_err(|why| failed(&why.to_string()))?;
    if value.is_empty() {
        return Err(failed("the file is empty"));
    }
    if value.len() > SECRET_BYTES_MAX || value.contains('\0') {
        return Err(failed(
            "a variable must be text of at most 64 KiB, without NUL bytes",
        ));
    }
    Ok(value)
}
