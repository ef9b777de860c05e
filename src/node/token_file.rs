//! Reads the first admin token from `admin_token_file`. Only a node without data needs that file.

use punctual_api::access::Credential;
use punctual_config::ServeConfig;
use punctual_store::log::identity::NodeIdentity;

/// The result of reading `admin_token_file`.
#[derive(Debug, Default)]
pub(super) struct TokenFile {
    pub(super) token: Option<String>,
    /// The warning to show if `admin_token_file` is unusable, but the node can start without it.
    pub(super) warning: Option<String>,
}

impl TokenFile {
    /// Reads `admin_token_file`. An unusable file is an error if the node has no data yet, and otherwise a warning.
    pub(super) fn read(config: &ServeConfig) -> Result<Self, String> {
        match given_token(config) {
            Ok(token) => Ok(Self {
                token,
                warning: None,
            }),
            Err(why) if matches!(NodeIdentity::read(&config.data_dir), Ok(Some(_))) => Ok(Self {
                token: None,
                warning: Some(format!(
                    "starting without admin_token_file, because this node already has data. To silence this warning, save an admin token in the file, or remove the setting: {why}"
                )),
            }),
            Err(why) => Err(why),
        }
    }
}

fn given_token(config: &ServeConfig) -> Result<Option<String>, String> {
    let Some(path) = &config.admin_token_file else {
        return Ok(None);
    };
    let token = punctual_base::text::read_secret(path);
    let token = token.map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    match Credential::of_header(&format!("Bearer {token}")) {
        Ok(_) => Ok(Some(token)),
        Err(_) => Err(format!(
            "{} contains no token; create one with: echo \"punctual_$(openssl rand -hex 32)\"",
            path.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_without_data_needs_its_token_file() {
        let valid = format!("punctual_{}", "7".repeat(64));
        for content in [None, Some(""), Some(valid.as_str())] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("admin-token");
            let config = ServeConfig {
                data_dir: directory.path().join("data"),
                admin_token_file: Some(path.clone()),
                ..ServeConfig::default()
            };
            std::fs::create_dir(&config.data_dir).unwrap();
            if let Some(text) = content {
                std::fs::write(path, text).unwrap();
            }
            let token = content.filter(|text| !text.is_empty());
            assert_eq!(crate::wrong_files(&config).is_empty(), token.is_some());

            let identity = NodeIdentity {
                cluster: "punctual".into(),
                node: 1,
            };
            identity.claim(&config.data_dir).unwrap();
            assert!(crate::wrong_files(&config).is_empty());
            let file = TokenFile::read(&config).unwrap();
            assert_eq!(file.token.as_deref(), token);
            assert_eq!(file.warning.is_some(), token.is_none());
        }
    }
}
