//! Writes the settings in effect as TOML that another machine can read.

use std::path::{Component, Path, PathBuf};

use super::keys::{Files, Key, keys};
use super::{Environment, ServeConfig};

impl ServeConfig {
    /// Returns the settings that differ from their defaults, as TOML with one dotted key on each line and with absolute
    /// paths. Keep the result secret, because it includes the proxy's password.
    #[must_use]
    pub fn changed_settings(&self) -> String {
        // Some default sizes depend on the machine's memory. Compute them for this machine, so that they count as
        // unchanged and are not exported. They may not suit another machine.
        let mut defaults = Self::default();
        let environment = Environment {
            memory_limit: self.memory_budget,
            ..Environment::default()
        };
        environment.fit_memory(&mut defaults, |_| false);

        let line = |key: &Key| {
            let mut value = match key.path {
                "http_calls.proxy" => {
                    super::toml_values::quoted(self.http_calls.proxy.as_ref()?.with_credentials())
                }
                _ => (key.get)(self),
            }?;
            if !matches!(key.files, Files::None | Files::InCommand) {
                let mut parsed: toml::Value = value.parse().ok()?;
                for path in key.paths_in(&mut parsed) {
                    if let Ok(whole) = absolute(Path::new(path.as_str())) {
                        *path = whole.display().to_string();
                    }
                }
                value = parsed.to_string();
            }
            let is_changed = (key.get)(&defaults).as_ref() != Some(&value);
            is_changed.then(|| format!("{} = {value}\n", key.path))
        };
        keys().filter_map(line).collect()
    }
}

/// Makes `path` absolute. Symbolic links are kept, because their targets may change later. The exception is a path that
/// contains `..`, which can only be removed by resolving the links.
fn absolute(path: &Path) -> std::io::Result<PathBuf> {
    match path.components().any(|it| it == Component::ParentDir) {
        true => path.canonicalize(),
        false => std::path::absolute(path).map(|it| it.components().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_settings_read_back_without_the_sizes_of_this_machine() {
        let written = ServeConfig::parse(
            r#"
            data_dir = "/data"
            api_url = "https://jobs-1.example:7070"
            purge_after = "3d"
            store.write_buffer_bytes = "8MiB"
            http_calls.proxy = "http://ann:secret@proxy.example:3128"
            oidc.groups = [{ group = "sre", roles = ["admin"] }]
            backup.files = ["/etc/a \"b\""]
            "#,
        )
        .unwrap();
        let mut running = written.clone();
        let container = Environment {
            memory_limit: Some(256 << 20),
            ..Environment::default()
        };
        container.fit_memory(&mut running, |key| key == "store.write_buffer_bytes");
        let text = running.changed_settings();
        assert!(text.contains("ann:secret@"), "{text}");
        assert_eq!(ServeConfig::parse(&text).unwrap(), written);

        running.http_calls.secrets = Some("secrets/".into());
        let read = ServeConfig::parse(&running.changed_settings()).unwrap();
        let expected = std::env::current_dir().unwrap().join("secrets");
        assert_eq!(read.http_calls.secrets, Some(expected));
    }
}
