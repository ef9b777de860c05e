//! Fetches and caches an issuer's discovery document and signing keys, and verifies its JWTs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation};
use parking_lot::Mutex;
use reqwest::{Client, Url};
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::claims::Claims;
use crate::{Error, http};
use punctual_base::limits;
use punctual_base::time::Timestamp;

/// How long an issuer's signing keys are cached. A withdrawn key stops working after this time.
const FRESH: Duration = Duration::from_secs(300);
/// How long known keys stay in use while the issuer is down, so that workers can renew their tokens.
const STALE: Duration = Duration::from_secs(24 * 3_600);
/// Delay before fetching the issuer's signing keys again after a failure. The cached keys are used meanwhile.
const RETRY: Duration = Duration::from_secs(30);
/// Minimum time between two fetches of the issuer's signing keys, because anyone can cause one by sending an unknown
/// key id.
const PACE: Duration = Duration::from_secs(1);
const KEYS_MAX: usize = 100;

/// An issuer's discovery document and signing keys.
pub(crate) struct IssuerMetadata {
    /// The discovery document; `null` if `jwks_url` is configured.
    pub(crate) discovery: Value,
    keys: Vec<(Option<String>, DecodingKey)>,
    has_more_keys: bool,
    read_at: Instant,
}

#[derive(Default)]
struct MetadataCache {
    known: Option<Arc<IssuerMetadata>>,
    /// When the last failed refresh started, and why it failed.
    failure: Option<(Instant, Error)>,
}

pub(crate) struct Issuer {
    pub(crate) url: String,
    pub(crate) client: Client,
    pub(crate) jwks_url: Option<String>,
    pub(crate) bearer_file: Option<PathBuf>,
    cache: Mutex<MetadataCache>,
    /// When the last refresh started. Locked during a refresh.
    refreshed_at: tokio::sync::Mutex<Option<Instant>>,
    slots: Semaphore,
}

impl Issuer {
    pub(crate) fn new(url: &str, client: Client) -> Self {
        Self {
            url: url.to_owned(),
            client,
            jwks_url: None,
            bearer_file: None,
            cache: Mutex::default(),
            refreshed_at: tokio::sync::Mutex::default(),
            slots: Semaphore::new(limits::SIGN_INS_AT_ONCE.longest()),
        }
    }

    /// Reserves a slot for one sign-in.
    pub(crate) fn slot(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.slots.try_acquire().map_err(|_| Error::Busy)
    }

    pub(crate) async fn metadata(&self) -> Result<Arc<IssuerMetadata>, Error> {
        let (known, has_just_failed) = {
            let cache = self.cache.lock();
            let known = cache
                .known
                .clone()
                .filter(|it| it.read_at.elapsed() < STALE);
            (
                known,
                cache
                    .failure
                    .as_ref()
                    .is_some_and(|(at, _)| at.elapsed() < RETRY),
            )
        };
        match known {
            Some(known) if known.read_at.elapsed() < FRESH || has_just_failed => Ok(known),
            Some(known) => Ok(self.refresh().await.unwrap_or(known)),
            None => self.refresh().await,
        }
    }

    /// Fetches the metadata again. Concurrent callers share a fetch, provided that it started after they called.
    async fn refresh(&self) -> Result<Arc<IssuerMetadata>, Error> {
        let asked_at = Instant::now();
        let mut refreshed_at = self.refreshed_at.lock().await;
        {
            let cache = self.cache.lock();
            if let Some(known) = cache.known.as_ref().filter(|it| it.read_at >= asked_at) {
                return Ok(Arc::clone(known));
            }
            if let Some((_, error)) = cache.failure.as_ref().filter(|(at, _)| *at >= asked_at) {
                return Err(error.clone());
            }
        }
        if let Some(last) = *refreshed_at {
            tokio::time::sleep_until(last + PACE).await;
        }
        let started_at = Instant::now();
        *refreshed_at = Some(started_at);
        let fetched = self.fetch(started_at).await.map(Arc::new);
        let mut cache = self.cache.lock();
        cache.failure = fetched
            .as_ref()
            .err()
            .map(|error| (started_at, error.clone()));
        if let Ok(metadata) = &fetched {
            cache.known = Some(Arc::clone(metadata));
        }
        fetched
    }

    async fn fetch(&self, read_at: Instant) -> Result<IssuerMetadata, Error> {
        let (discovery, jwks_url) = match &self.jwks_url {
            Some(url) => (
                Value::Null,
                http::secure_url(url).map_err(Error::Unavailable)?,
            ),
            None => {
                let discovery = self.discover().await?;
                let url = self.endpoint(&discovery, "jwks_uri")?;
                (discovery, url)
            }
        };
        let set = self.get(&jwks_url).await?;
        let (keys, has_more_keys) = signing_keys(&set);
        if keys.is_empty() {
            return Err(Error::Unavailable(format!(
                "{jwks_url} lists no usable signing key"
            )));
        }
        Ok(IssuerMetadata {
            discovery,
            keys,
            has_more_keys,
            read_at,
        })
    }

    async fn discover(&self) -> Result<Value, Error> {
        let url = format!(
            "{}/.well-known/openid-configuration",
            self.url.trim_end_matches('/')
        );
        let discovery = self
            .get(&http::secure_url(&url).map_err(Error::Unavailable)?)
            .await?;
        if discovery["issuer"] != self.url.as_str() {
            return Err(Error::Unavailable(format!(
                "the provider calls itself {}, but the configured issuer is {:?}; they must be identical",
                discovery["issuer"], self.url
            )));
        }
        Ok(discovery)
    }

    async fn get(&self, url: &Url) -> Result<Value, Error> {
        let mut request = self.client.get(url.clone());
        if let Some(path) = &self.bearer_file {
            request = request.bearer_auth(http::secret(path).map_err(Error::Unavailable)?);
        }
        http::read(request, url).await
    }

    /// An endpoint from the discovery document.
    pub(crate) fn endpoint(&self, discovery: &Value, name: &str) -> Result<Url, Error> {
        let url = discovery[name]
            .as_str()
            .and_then(|url| http::secure_url(url).ok());
        url.filter(|url| url.scheme() == "https" || self.url.starts_with("http://"))
            .ok_or_else(|| {
                Error::Unavailable(format!(
                    "the discovery document of {} has no HTTPS URL in {name}",
                    self.url
                ))
            })
    }

    /// Checks a JWT's signature, issuer, audience and times.
    pub(crate) async fn verify(
        &self,
        jwt: &str,
        audience: &str,
        now: Timestamp,
    ) -> Result<Claims, Error> {
        let header = jsonwebtoken::decode_header(jwt).ok();
        // Reject HMAC, because anyone could then sign a JWT by using the public key as the secret.
        let Some(header) = header.filter(|it| it.alg.family() != AlgorithmFamily::Hmac) else {
            return Err(Error::Invalid(
                "the JWT is malformed, or is not signed with RSA, ECDSA or EdDSA".into(),
            ));
        };
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.url]);
        validation.set_audience(&[audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        // `check_times` checks the expiry instead, because the library would use the system clock.
        validation.validate_exp = false;
        let mut metadata = self.metadata().await?;
        let mut claims = metadata.decode(jwt, &header, &validation)?;
        if claims.is_none() {
            // The issuer may have rotated its keys.
            metadata = self.refresh().await?;
            claims = metadata.decode(jwt, &header, &validation)?;
        }
        let unsigned = || {
            let which = match metadata.has_more_keys {
                true => format!("none of the first {KEYS_MAX} keys"),
                false => "no current key".to_owned(),
            };
            Error::Invalid(format!(
                "the JWT's signature matches {which} of {}",
                self.url
            ))
        };
        let claims = claims.ok_or_else(unsigned)?;
        claims.check_times(now)?;
        Ok(claims)
    }
}

/// Parses the first [`KEYS_MAX`] signing keys of a key set, and says whether it has more.
pub(crate) fn signing_keys(set: &Value) -> (Vec<(Option<String>, DecodingKey)>, bool) {
    let listed = set["keys"].as_array().into_iter().flatten();
    let mut keys = listed.filter_map(signing_key);
    let first = keys.by_ref().take(KEYS_MAX).collect();
    (first, keys.next().is_some())
}

/// Parses a signing key. Returns `None` for encryption keys and unknown types, so that the rest of the key set stays
/// usable.
fn signing_key(json: &Value) -> Option<(Option<String>, DecodingKey)> {
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let signs = matches!(
        jwk.common.public_key_use,
        None | Some(PublicKeyUse::Signature)
    );
    signs.then_some((jwk.common.key_id, key))
}

impl IssuerMetadata {
    /// Verifies a JWT with the issuer's keys, and returns its claims. Returns `None` if none of the keys signed it.
    fn decode(
        &self,
        jwt: &str,
        header: &Header,
        validation: &Validation,
    ) -> Result<Option<Claims>, Error> {
        let candidates = self.keys.iter().filter(|(id, key)| {
            key.family() == header.alg.family() && (header.kid.is_none() || *id == header.kid)
        });
        let only = |set: Option<&String>| set.cloned().unwrap_or_default();
        for (_, key) in candidates {
            let why = match jsonwebtoken::decode::<Value>(jwt, key, validation) {
                Ok(data) => return Ok(Some(Claims(data.claims))),
                Err(error) => match error.kind() {
                    ErrorKind::InvalidSignature | ErrorKind::InvalidEcdsaKey => continue,
                    ErrorKind::InvalidIssuer => {
                        format!(
                            "the JWT's issuer is not {:?}",
                            only(validation.iss.iter().flatten().next())
                        )
                    }
                    ErrorKind::InvalidAudience => {
                        format!(
                            "the JWT's audience is not {:?}",
                            only(validation.aud.iter().flatten().next())
                        )
                    }
                    ErrorKind::MissingRequiredClaim(name) => {
                        format!("the JWT has no valid claim {name:?}")
                    }
                    _ => "the JWT is malformed".to_owned(),
                },
            };
            return Err(Error::Invalid(why));
        }
        Ok(None)
    }
}
