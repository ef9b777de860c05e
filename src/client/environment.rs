//! Configures a client from the same environment variables as the CLI.

use std::io;

use super::{ApiToken, Authorities, Client, Error, Options};
use punctual_wire::text;

const DEFAULT_SERVER: &str = "http://127.0.0.1:7070";

impl Client {
    /// A client for the servers in `PUNCTUAL_SERVER` (default: `http://127.0.0.1:7070`), with [`Options::from_env`].
    /// Without a token, it passes `PUNCTUAL_JWT_FILE` to [`Client::with_jwt_file`].
    ///
    /// # Errors
    /// [`Error::Settings`] when a variable or the file that it names cannot be used.
    pub fn from_env() -> Result<Self, Error> {
        let servers = variable("PUNCTUAL_SERVER");
        let options = Options::from_env()?;
        let jwt_file = variable("PUNCTUAL_JWT_FILE").filter(|_| options.token.is_none());
        let client = Self::connect(servers.as_deref().unwrap_or(DEFAULT_SERVER), options)?;
        Ok(match jwt_file {
            Some(file) => client.with_jwt_file(file),
            None => client,
        })
    }
}

impl Options {
    /// Reads `PUNCTUAL_TENANT`, `PUNCTUAL_CA_FILE` and the token. The token comes from `PUNCTUAL_TOKEN_FILE` if that
    /// file exists, and otherwise from `PUNCTUAL_TOKEN`. An empty variable counts as unset. See
    /// [`ApiToken::from_file`].
    ///
    /// # Errors
    /// [`Error::Settings`] when a variable or the file that it names cannot be used.
    pub fn from_env() -> Result<Self, Error> {
        Self::from_variables(variable)
    }

    fn from_variables(get: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let mut options = Self::default();
        if let Some(tenant) = get("PUNCTUAL_TENANT") {
            options.tenant = tenant;
        }
        if let Some(path) = get("PUNCTUAL_CA_FILE") {
            let read = text::read_pem(&path).map(|pem| Authorities::read(&pem));
            options.authorities = Some(from(&format!("PUNCTUAL_CA_FILE: {path}"), read)?);
        }
        let inline = get("PUNCTUAL_TOKEN");
        let is_usable =
            |path: &String| inline.is_none() || !matches!(std::fs::exists(path), Ok(false));
        if let Some(path) = get("PUNCTUAL_TOKEN_FILE").filter(is_usable) {
            options.token = Some(from("PUNCTUAL_TOKEN_FILE:", Ok(ApiToken::from_file(path)))?);
        } else if let Some(token) = inline {
            options.token = Some(from("PUNCTUAL_TOKEN", Ok(ApiToken::read(&token)))?);
        }
        Ok(options)
    }
}

/// Prefixes a read or parse error with `source`, which says where the value came from.
fn from<T>(source: &str, read: io::Result<Result<T, Error>>) -> Result<T, Error> {
    let parsed = read.map_err(|why| Error::Settings(format!("{source} cannot be read: {why}")))?;
    parsed.map_err(|why| Error::Settings(format!("{source} {why}")))
}

#[allow(
    clippy::disallowed_methods,
    reason = "the caller asks for the environment"
)]
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(set: &[(&str, &str)]) -> Result<Options, Error> {
        Options::from_variables(|name| {
            set.iter()
                .find(|(n, _)| *n == name)
                .map(|(_, v)| (*v).to_owned())
        })
    }

    #[test]
    fn the_token_file_wins_and_errors_name_the_variable() {
        let path = std::env::temp_dir().join(format!("punctual-{}", crate::random_id()));
        std::fs::write(&path, "\u{feff}from-file\r\n").unwrap();
        let file = ("PUNCTUAL_TOKEN_FILE", path.to_str().unwrap());
        let inline = ("PUNCTUAL_TOKEN", "inline");
        let read = options(&[file, inline, ("PUNCTUAL_TENANT", "acme")]).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(
            (read.tenant.as_str(), read.token.unwrap().as_str()),
            ("acme", "from-file")
        );
        assert_eq!(
            options(&[file, inline]).unwrap().token.unwrap().as_str(),
            "inline"
        );
        for missing in [file, ("PUNCTUAL_CA_FILE", file.1)] {
            assert!(
                options(&[missing])
                    .unwrap_err()
                    .to_string()
                    .starts_with(missing.0)
            );
        }
    }
}
