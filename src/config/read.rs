//! Parses a configuration file, and reports every error with its position.
//!
//! Invariant: a key that is not in [`keys`] is rejected, and the error suggests a similar key if there is one.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::keys::{Key, PEER_KEYS, PeerKey, keys};
use super::{PeerConfig, ServeConfig};

/// The key of the list of nodes.
pub(super) const PEERS: &str = "peers";
/// The name of the `[backup]` section. The parser records whether a configuration file has this section, because even
/// an empty one overrides the settings in `backup-defaults.toml`.
pub(super) const BACKUP: &str = "backup";

/// One configuration error, with its position and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadSetting {
    /// Line and column in the file, both from 1; `None` when the mistake has no single place.
    pub place: Option<(usize, usize)>,
    /// The key concerned, such as `raft.heartbeat`; empty for a syntax error.
    pub key: String,
    /// A description of the error and its fix.
    pub message: String,
}

impl BadSetting {
    /// Creates a problem about a key, without a position in the file.
    pub fn of_key(key: &str, message: impl Into<String>) -> Self {
        Self {
            place: None,
            key: key.into(),
            message: message.into(),
        }
    }
}

/// A configuration that cannot be used: every mistake that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The file, if one was read.
    pub file: Option<PathBuf>,
    /// The problems found. Never empty.
    pub problems: Vec<BadSetting>,
}

impl ConfigError {
    pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> Self {
        let message = match error.kind() {
            std::io::ErrorKind::InvalidData => format!("cannot be read: {error}"),
            _ => format!("cannot be read: {error}; give the path of a TOML file to --config"),
        };
        Self::in_file(path, vec![BadSetting::of_key("", message)])
    }

    pub(super) fn in_file(path: &Path, problems: Vec<BadSetting>) -> Self {
        Self {
            file: Some(path.to_path_buf()),
            problems,
        }
    }

    pub(super) const fn in_flags(problems: Vec<BadSetting>) -> Self {
        Self {
            file: None,
            problems,
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.problems.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            match &self.file {
                Some(path) => write!(f, "{}", path.display())?,
                None => f.write_str("configuration")?,
            }
            if let Some((line, column)) = problem.place {
                write!(f, ":{line}:{column}")?;
            }
            if !problem.key.is_empty() {
                write!(f, ": {}", problem.key)?;
            }
            write!(f, ": {}", problem.message)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// Line and column of each key that a file has.
pub(super) type KeyPositions = BTreeMap<&'static str, (usize, usize)>;

/// Parses a configuration file, without checking that its keys are consistent with each other.
pub(super) fn parse(text: &str) -> Result<(ServeConfig, KeyPositions), Vec<BadSetting>> {
    let mut reader = ConfigParser {
        text,
        places: KeyPositions::new(),
        problems: Vec::new(),
        config: ServeConfig::default(),
    };
    let (root, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        reader.syntax(&error);
    }
    if reader.problems.is_empty() {
        reader.table("", root.get_ref());
    }
    if reader.problems.is_empty() {
        Ok((reader.config, reader.places))
    } else {
        reader.problems.sort_by_key(|p| p.place);
        Err(reader.problems)
    }
}

struct ConfigParser<'t> {
    text: &'t str,
    places: KeyPositions,
    problems: Vec<BadSetting>,
    config: ServeConfig,
}

impl ConfigParser<'_> {
    fn syntax(&mut self, error: &toml::de::Error) {
        let place = error.span().map(|span| self.place(span.start));
        self.problems.push(BadSetting {
            place,
            key: String::new(),
            message: format!("not TOML: {}", error.message().replace('\n', "; ")),
        });
    }

    fn wrong(&mut self, at: usize, key: &str, message: impl Into<String>) {
        let place = Some(self.place(at));
        self.problems.push(BadSetting {
            place,
            key: key.into(),
            message: message.into(),
        });
    }

    fn place(&self, offset: usize) -> (usize, usize) {
        let before = self.text.get(..offset).unwrap_or(self.text);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().map_or(0, |l| l.chars().count()) + 1;
        (line, column)
    }

    fn table(&mut self, section: &str, table: &DeTable<'_>) {
        for (name, value) in table {
            let at = name.span().start;
            let path = if section.is_empty() {
                name.get_ref().to_string()
            } else {
                format!("{section}.{}", name.get_ref())
            };
            if path == PEERS {
                self.places.insert(PEERS, self.place(at));
                self.peers(value);
            } else if let Some(key) = keys().find(|k| k.path == path) {
                self.set(key, value);
            } else if is_section(&path) {
                if path == BACKUP {
                    self.places.insert(BACKUP, self.place(at));
                }
                match value.get_ref() {
                    DeValue::Table(inner) => self.table(&path, inner),
                    _ => self.wrong(at, &path, format!("is a section; write [{path}]")),
                }
            } else {
                self.wrong(at, &path, unknown(&path));
            }
        }
    }

    fn set(&mut self, key: &Key, value: &Spanned<DeValue<'_>>) {
        let place = self.place(value.span().start);
        self.places.insert(key.path, place);
        if let Err(message) = (key.set)(&mut self.config, value.get_ref()) {
            let hint = format!("{message} (allowed: {})", key.range);
            self.wrong(value.span().start, key.path, hint);
        }
    }

    fn peers(&mut self, value: &Spanned<DeValue<'_>>) {
        let DeValue::Array(items) = value.get_ref() else {
            self.wrong(
                value.span().start,
                "peers",
                "is a list; write [[peers]] once per node",
            );
            return;
        };
        for item in items {
            let DeValue::Table(table) = item.get_ref() else {
                self.wrong(
                    item.span().start,
                    "peers",
                    "write [[peers]] with id, peer_addr, api_url",
                );
                continue;
            };
            self.peer(item.span().start, table);
        }
    }

    fn peer(&mut self, at: usize, table: &DeTable<'_>) {
        let mut peer = PeerConfig {
            id: 0,
            peer_addr: String::new(),
            api_url: String::new(),
        };
        let mut seen = Vec::new();
        for (name, value) in table {
            let Some(key) = PEER_KEYS.iter().find(|k| k.name == name.get_ref().as_ref()) else {
                let known = names(PEER_KEYS);
                let what = format!("unknown key; [[peers]] has {known}");
                self.wrong(
                    name.span().start,
                    &format!("peers.{}", name.get_ref()),
                    what,
                );
                continue;
            };
            seen.push(key.name);
            if let Err(message) = (key.set)(&mut peer, value.get_ref()) {
                self.wrong(value.span().start, &format!("peers.{}", key.name), message);
            }
        }
        for key in PEER_KEYS.iter().filter(|k| !seen.contains(&k.name)) {
            self.wrong(
                at,
                "peers",
                format!("this [[peers]] entry has no `{}`; add it", key.name),
            );
        }
        self.config.peers.push(peer);
    }
}

fn names(keys: &[PeerKey]) -> String {
    keys.iter().map(|k| k.name).collect::<Vec<_>>().join(", ")
}

fn is_section(path: &str) -> bool {
    keys().any(|k| {
        k.path
            .strip_prefix(path)
            .is_some_and(|rest| rest.starts_with('.'))
    })
}

fn unknown(path: &str) -> String {
    let last = path.rsplit('.').next().unwrap_or(path);
    let nearest = keys()
        .map(|k| {
            let own = k.path.rsplit('.').next().unwrap_or(k.path);
            let distance = strsim::levenshtein(k.path, path).min(strsim::levenshtein(own, last));
            (distance, k.path)
        })
        .min();
    match nearest {
        Some((d, key)) if d <= 3 => format!("unknown key; did you mean `{key}`?"),
        _ => format!("unknown key; remove it, or use one of: {}", siblings(path)),
    }
}

/// The keys and sections that may stand in the place of `path`.
fn siblings(path: &str) -> String {
    let ends = path.rmatch_indices('.').map(|(at, _)| at);
    let mut sections = ends.filter_map(|at| path.get(..at));
    let section = sections.find(|section| is_section(section));
    let prefix = section.map_or_else(String::new, |section| format!("{section}."));
    let mut names: Vec<_> = keys()
        .filter_map(|key| key.path.strip_prefix(&prefix)?.split('.').next())
        .collect();
    names.sort_unstable();
    names.dedup();
    names.join(", ")
}
