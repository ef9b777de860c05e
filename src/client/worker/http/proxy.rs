//! Parses the URL of the forward proxy for HTTP jobs.
//!
//! Invariant: the proxy's password never appears in errors or debug output.

use std::fmt;
use std::str::FromStr;

use reqwest::Url;

use crate::Error;

/// The URL of a forward proxy, written as in `HTTPS_PROXY`: `http://[user:password@]host:port`, or with `https://`. It is
/// displayed without its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy(pub(super) Url);

impl Proxy {
    /// The complete URL. It can contain a password, so do not log it.
    #[must_use]
    pub fn with_credentials(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for Proxy {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let url = match text.contains("://") {
            true => Url::parse(text),
            false => Url::parse(&format!("http://{text}")),
        };
        let is_proxy = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && url.path() == "/" && url.query().is_none()
        };
        url.ok().filter(is_proxy).map(Self).ok_or_else(|| {
            Error::Settings(
                "is not the URL of an HTTP proxy; write http://[user:password@]host:port".into(),
            )
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.origin().ascii_serialization())
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_never_shown() {
        for text in ["http://ann:s3cret@proxy:3128/", "ann:s3cret@proxy:3128"] {
            let proxy: Proxy = text.parse().unwrap();
            assert_eq!(format!("{proxy:?}"), "Proxy(http://proxy:3128)");
        }
        for text in ["", "socks5://ann:s3cret@proxy:1080", "http://proxy/s3cret"] {
            let error = text.parse::<Proxy>().unwrap_err().to_string();
            assert!(!error.contains("s3cret"), "{error}");
        }
    }
}
