//! Builds the `punctual` command lines that are suggested in hints and error messages.
//!
//! Invariant: a suggested command reaches the same cluster and tenant as the command that printed it.

/// The options that select a cluster.
const CONNECTION_OPTIONS: [&str; 4] = ["--server", "--ca-file", "--token-file", "--jwt-file"];

/// Returns the command line `punctual WORDS`, followed by the options that select this cluster and `tenant`.
#[must_use]
pub fn in_tenant(words: &str, tenant: &str) -> String {
    format!("punctual {words}{}", tenant_options(tenant))
}

/// Returns the command line `punctual WORDS`, followed by the options that select this cluster. Use it for a command
/// that ignores `--tenant`, such as `token revoke`.
#[must_use]
pub fn in_cluster(words: &str) -> String {
    format!("punctual {words}{}", connection_options())
}

/// The connection options in this process's command line. Each has a space before it.
#[must_use]
pub fn connection_options() -> String {
    given_options(command_line(), &CONNECTION_OPTIONS)
}

/// Like [`connection_options`], but also includes `--tenant`. That option is omitted if `tenant` is `default` and the
/// user did not pass it.
#[must_use]
pub fn tenant_options(tenant: &str) -> String {
    let tenant = match tenant {
        // For the default tenant, repeat `--tenant` only if the user gave it, as it may override
        // `PUNCTUAL_TENANT`.
        "default" => given_options(command_line(), &["--tenant"]),
        name => option("--tenant", name),
    };
    tenant + &connection_options()
}

/// Returns ` NAME VALUE`, with the value quoted if a shell needs that.
#[must_use]
pub fn option(name: &str, value: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,".contains(c);
    match !value.is_empty() && value.chars().all(is_plain) {
        true => format!(" {name} {value}"),
        false => format!(" {name} '{}'", value.replace('\'', r"'\''")),
    }
}

fn command_line() -> impl Iterator<Item = String> {
    std::env::args_os().map(|word| word.to_string_lossy().into_owned())
}

fn given_options(words: impl Iterator<Item = String>, names: &[&str]) -> String {
    // The words after `--` belong to a job's program.
    let mut words = words.take_while(|word| word != "--");
    let mut options = String::new();
    while let Some(word) = words.next() {
        let mut parts = word.splitn(2, '=');
        if let Some(name) = parts.next().filter(|name| names.contains(name))
            && let Some(value) = parts.next().map(str::to_owned).or_else(|| words.next())
        {
            options.push_str(&option(name, &value));
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_keeps_only_the_connection_options() {
        let words = "punctual --server http://a,http://b run --follow --token-file=it's -- curl --ca-file c";
        assert_eq!(
            given_options(words.split(' ').map(str::to_owned), &CONNECTION_OPTIONS),
            r" --server http://a,http://b --token-file 'it'\''s'"
        );
    }
}
