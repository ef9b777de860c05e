//! Defines and validates the `[oidc]` section of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::http::secure_url;
use punctual_base::ids::TokenId;
use punctual_base::limits;
use punctual_base::vocabulary::Role;

/// The console's page to which the provider sends the browser back.
pub const CALLBACK_PATH: &str = "/sign-in/callback";
/// Name prefix for users whose name claim is not an e-mail address.
pub(crate) const PERSON_PREFIX: &str = "sso";

/// The `[oidc]` section. The configuration reference describes each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub issuer: Option<String>,
    pub client_id: Option<String>,
    pub client_secret_file: Option<PathBuf>,
    pub redirect_url: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub scopes: String,
    pub name_claim: String,
    pub groups_claim: String,
    pub session: Duration,
    pub machine_session: Duration,
    pub groups: Vec<GroupRule>,
    pub combine_groups: bool,
    pub machines: Vec<MachineRule>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            issuer: None,
            client_id: None,
            client_secret_file: None,
            redirect_url: None,
            ca_file: None,
            scopes: "openid email profile".to_owned(),
            name_claim: "email".to_owned(),
            groups_claim: "groups".to_owned(),
            session: Duration::from_secs(8 * 3_600),
            machine_session: Duration::from_secs(3_600),
            groups: Vec::new(),
            combine_groups: false,
            machines: Vec::new(),
        }
    }
}

/// The permissions of a token. `None` means all tenants or queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub roles: Vec<Role>,
    pub tenants: Option<Vec<String>>,
    pub queues: Option<Vec<String>>,
    pub payloads: bool,
    /// The collections (named sets of manifests) and external schedulers that a token limited to `tenants` may manage.
    pub collections: Vec<String>,
    pub providers: Vec<String>,
}

/// An entry of `oidc.groups`: the permissions that the members of one group get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRule {
    /// The exact name of a group.
    pub group: String,
    pub roles: Vec<Role>,
    pub tenants: Option<Vec<String>>,
    pub queues: Option<Vec<String>>,
    pub payloads: Option<bool>,
    pub collections: Option<Vec<String>>,
    pub providers: Option<Vec<String>>,
}

/// An entry of `oidc.machines`: which JWTs it accepts, and the permissions that they get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineRule {
    pub audience: String,
    /// Values that the JWT's claims must have. A trailing `*` matches a prefix.
    pub claims: BTreeMap<String, String>,
    pub issuer: String,
    /// Prefix of the machine's name, which is followed by its `sub` claim.
    pub name: String,
    pub roles: Vec<Role>,
    pub tenants: Option<Vec<String>>,
    pub queues: Option<Vec<String>>,
    pub payloads: Option<bool>,
    pub collections: Option<Vec<String>>,
    pub providers: Option<Vec<String>>,
    /// URL of the issuer's signing keys. If it is set, OpenID discovery is skipped.
    pub jwks_url: Option<String>,
    pub ca_file: Option<PathBuf>,
    /// The file with a bearer token for fetching the issuer's signing keys. Kubernetes requires one by default.
    pub bearer_file: Option<PathBuf>,
}

impl GroupRule {
    pub(crate) fn grant(&self) -> Grant {
        let names = [
            &self.tenants,
            &self.queues,
            &self.collections,
            &self.providers,
        ];
        Grant::new(&self.roles, names, self.payloads)
    }
}

impl MachineRule {
    pub(crate) fn grant(&self) -> Grant {
        let names = [
            &self.tenants,
            &self.queues,
            &self.collections,
            &self.providers,
        ];
        Grant::new(&self.roles, names, self.payloads)
    }

    fn check(&self) -> Result<(), String> {
        TokenId::new(&self.name).map_err(|why| format!("the name {why}"))?;
        if self.name == PERSON_PREFIX {
            return Err("this name is reserved for users who sign in; choose another".into());
        }
        for url in [&self.issuer].into_iter().chain(&self.jwks_url) {
            secure_url(url)?;
        }
        if self.audience.is_empty() {
            return Err("audience is empty".into());
        }
        let restricts = |(claim, wanted): (&String, &String)| {
            wanted != "*" && !matches!(claim.as_str(), "iss" | "aud")
        };
        if !self.claims.iter().any(restricts) {
            return Err("claims would accept every JWT of this issuer; add a condition on sub, or for GitHub one such as claims = { repository_id = \"456\" }".into());
        }
        self.grant().check()
    }
}

type Names = Option<Vec<String>>;

fn sorted<T: Ord + Clone>(items: &[T]) -> Vec<T> {
    let mut items = items.to_vec();
    items.sort_unstable();
    items.dedup();
    items
}

impl Grant {
    fn new(roles: &[Role], names: [&Names; 4], payloads: Option<bool>) -> Self {
        let [tenants, queues, collections, providers] =
            names.map(|list| list.as_deref().map(sorted));
        Self {
            roles: sorted(roles),
            tenants,
            queues,
            collections: collections.unwrap_or_default(),
            providers: providers.unwrap_or_default(),
            payloads: payloads.unwrap_or(false),
        }
    }

    /// Adds `other` if one token can express both. A token has all its roles in all its tenants, so a plain union of "viewer
    /// everywhere" and "operator of one tenant" would be "operator everywhere".
    pub(crate) fn merge(mut self, other: &Self) -> Self {
        if self.queues != other.queues
            || self.collections != other.collections
            || self.providers != other.providers
        {
            return self;
        }
        if self.tenants == other.tenants {
            self.roles = sorted(&[self.roles.as_slice(), &other.roles].concat());
            self.payloads |= other.payloads;
        } else if self.roles == other.roles && self.payloads == other.payloads {
            let both = self.tenants.as_deref().zip(other.tenants.as_deref());
            self.tenants = both.map(|(own, more)| sorted(&[own, more].concat()));
        }
        self
    }

    fn check(&self) -> Result<(), String> {
        if self.roles.is_empty() {
            return Err(format!("roles is empty; choose from {}", Role::words()));
        }
        if self.tenants.is_none() && !self.collections.is_empty() {
            return Err(
                "`collections` has no effect without `tenants`; add tenants, or omit collections"
                    .into(),
            );
        }
        if self.collections.is_empty() && !self.providers.is_empty() {
            return Err(
                "`providers` has no effect without `collections`; add collections, or omit providers".into(),
            );
        }
        let granted = [&self.collections, &self.providers]
            .into_iter()
            .filter(|names| !names.is_empty());
        for names in [&self.tenants, &self.queues]
            .into_iter()
            .flatten()
            .chain(granted)
        {
            if self.roles.contains(&Role::Admin) {
                return Err("an admin can access everything; omit tenants and queues, or use the role operator".into());
            }
            let most = limits::TOKEN_NAMES.longest();
            if !(1..=most).contains(&names.len()) {
                return Err(format!(
                    "each list needs 1 to {most} names; omit tenants or queues to allow all"
                ));
            }
            for name in names {
                TokenId::new(name.strip_suffix('*').unwrap_or(name)).map_err(|why| {
                    format!("{name:?} is not a valid name or a prefix ending in *: it {why}")
                })?;
            }
        }
        Ok(())
    }
}

impl Settings {
    /// Whether people or machines can sign in.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.issuer.is_some() || !self.machines.is_empty()
    }

    /// The host name under which browsers reach the console.
    #[must_use]
    pub fn console_host(&self) -> Option<String> {
        let url = Url::parse(self.redirect_url.as_ref()?).ok()?;
        url.host_str().map(str::to_owned)
    }

    /// Validates the settings, and returns each error with its configuration key.
    #[must_use]
    pub fn check(&self) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        let required = [
            ("oidc.issuer", self.issuer.is_some()),
            ("oidc.client_id", self.client_id.is_some()),
            ("oidc.redirect_url", self.redirect_url.is_some()),
            ("oidc.groups", !self.groups.is_empty()),
        ];
        if required.iter().any(|(_, is_set)| *is_set) {
            let why = "is missing; signing in needs issuer, client_id, redirect_url and groups";
            let missing = required.iter().filter(|(_, is_set)| !is_set);
            found.extend(missing.map(|(key, _)| (*key, why.to_owned())));
        }
        if let Some(Err(why)) = self.issuer.as_deref().map(secure_url) {
            found.push(("oidc.issuer", why));
        }
        match self.redirect_url.as_deref().map(secure_url) {
            Some(Err(why)) => found.push(("oidc.redirect_url", why)),
            Some(Ok(url)) if url.path() != CALLBACK_PATH || url.query().is_some() => {
                let why = format!("must be the console's address followed by {CALLBACK_PATH}");
                found.push(("oidc.redirect_url", why));
            }
            _ => {}
        }
        if !self.scopes.split(' ').any(|scope| scope == "openid") {
            found.push(("oidc.scopes", "must include openid".to_owned()));
        }
        for rule in &self.groups {
            if let Err(why) = rule.grant().check() {
                found.push(("oidc.groups", format!("{:?}: {why}", rule.group)));
            }
        }
        for rule in &self.machines {
            let clashes =
                |other: &MachineRule| other.name == rule.name && other.issuer != rule.issuer;
            let checked = match self.machines.iter().any(clashes) {
                true => Err("another issuer has this name too; give each issuer its own".into()),
                false => rule.check(),
            };
            if let Err(why) = checked {
                found.push(("oidc.machines", format!("{:?}: {why}", rule.name)));
            }
        }
        found
    }
}
