//! Parses the configuration file of `punctual provider run`. It has one TOML table for each provider (an external
//! scheduler), named after the provider's manifest.
//!
//! Invariant: parsing never contacts a provider.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use super::{Provider, ProviderAdapter, crontab, http, pg_cron};
use punctual_client::worker::Settings;
use punctual_wire::{Span, system};

#[derive(Deserialize)]
#[serde(expecting = "a table with the provider's name, such as [pg-main]")]
struct Table {
    slots: Option<u32>,
    lease: Option<Span>,
    read_timeout: Option<Span>,
    #[serde(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Connection {
    PgCron(pg_cron::PgCron),
    Crontab(crontab::Crontab),
    Http(http::Config),
}

/// Parses the text of the configuration file.
///
/// # Errors
/// A message that names the problem and its line or table.
pub fn read(text: &str) -> Result<Vec<Provider>, String> {
    let tables: BTreeMap<String, Table> = toml::from_str(text).map_err(|error| {
        // Do not use the TOML library's full message: it quotes the line, which may contain a secret.
        let before = error
            .span()
            .and_then(|span| text.get(..span.start))
            .unwrap_or_default();
        format!("line {}: {}", before.split('\n').count(), error.message())
    })?;
    if tables.is_empty() {
        return Err(
            "names no provider; add a table such as [pg-main] with type and connection".into(),
        );
    }
    let each = |(name, table): (String, Table)| {
        provider(&name, table).map_err(|why| format!("[{name}]: {why}"))
    };
    tables.into_iter().map(each).collect()
}

fn provider(name: &str, table: Table) -> Result<Provider, String> {
    let span = |key: &str, given: Option<Span>, seconds| {
        let span = given.map_or(Duration::from_secs(seconds), |span| span.0.to_duration());
        let fits = (1..=3_600).contains(&span.as_secs());
        fits.then_some(span)
            .ok_or_else(|| format!("{key} must be 1s to 1h"))
    };
    let settings = Settings {
        slots: table.slots.unwrap_or(8),
        lease: span("lease", table.lease, 30)?,
        ..Settings::for_queues([system::queue(name)])
    };
    let read_timeout = span("read_timeout", table.read_timeout, 10)?;
    let adapter: Box<dyn ProviderAdapter> = match table.connection {
        Connection::PgCron(adapter) => Box::new(adapter.checked()?),
        Connection::Crontab(adapter) => Box::new(adapter),
        Connection::Http(config) => Box::new(http::HttpAdapter::new(config)?),
    };
    Ok(Provider {
        name: name.into(),
        settings,
        read_timeout,
        adapter,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_docs_is_read() {
        let page = include_str!("../../docs/reference/providers.md");
        let example = page
            .split("```toml\n")
            .nth(1)
            .unwrap()
            .split("```")
            .next()
            .unwrap();
        // Use HTTP, because HTTPS fails on a machine without CA certificates.
        assert_eq!(read(&example.replace("https:", "http:")).unwrap().len(), 3);
    }

    #[test]
    fn mistakes_are_named_and_passwords_are_not_repeated() {
        for (text, said) in [
            ("", "names no provider"),
            ("type = 'http'", "such as [pg-main]"),
            ("[a]\ntype = 'cron'", "`crontab`"),
            (
                "[a]\ntype = 'crontab'\nuser = ['etl']",
                "unknown field `user`",
            ),
            ("[a]\ntype = 'crontab'\nlease = '1ms'", "[a]: lease must"),
            ("[a]\ntype = 'http'\nurl = 'example.com'", "https://"),
            (
                "[a]\ntype = 'pg_cron'\nconnection = 'password = hunter2'",
                "passfile=",
            ),
            (
                "[a]\ntype = 'pg_cron'\nconnection = 'postgres://a:hunter2@b/c'",
                "passfile=",
            ),
            (
                "[a]\ntype = 'pg_cron'\nconnection = 'password=hunter2",
                "line 3",
            ),
        ] {
            let error = read(text).err().unwrap();
            assert!(
                error.contains(said) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
