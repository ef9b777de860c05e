//! Signs machines in by matching a JWT from a CI system or Kubernetes against `oidc.machines`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::claims::Claims;
use crate::issuer::Issuer;
use crate::{Error, Identity, MachineRule, Settings, http};
use punctual_base::ids::TokenId;
use punctual_base::time::Timestamp;

/// Signs machines in. It holds each rule of `oidc.machines` with the issuer that the rule trusts.
pub struct MachineSignIn {
    rules: Vec<(MachineRule, Arc<Issuer>)>,
    lifetime: Duration,
}

fn issuer_of(rule: &MachineRule) -> Result<Issuer, String> {
    if let Some(path) = &rule.bearer_file {
        http::secret(path)?;
    }
    let first_url = rule.jwks_url.as_ref().unwrap_or(&rule.issuer);
    let mut issuer = Issuer::new(
        &rule.issuer,
        http::client(first_url, rule.ca_file.as_deref())?,
    );
    issuer.jwks_url.clone_from(&rule.jwks_url);
    issuer.bearer_file.clone_from(&rule.bearer_file);
    Ok(issuer)
}

fn has_same_keys(a: &MachineRule, b: &MachineRule) -> bool {
    a.issuer == b.issuer
        && a.jwks_url == b.jwks_url
        && a.ca_file == b.ca_file
        && a.bearer_file == b.bearer_file
}

pub(crate) fn accepts(rule: &MachineRule, claims: &Claims) -> bool {
    rule.claims
        .iter()
        .all(|(claim, wanted)| claims.matches(claim, wanted))
}

impl MachineSignIn {
    pub(crate) fn new(settings: &Settings) -> Result<Option<Self>, String> {
        let mut rules: Vec<(MachineRule, Arc<Issuer>)> = Vec::new();
        for rule in &settings.machines {
            let issuer = match rules.iter().find(|(other, _)| has_same_keys(rule, other)) {
                Some((_, issuer)) => Arc::clone(issuer),
                None => Arc::new(issuer_of(rule).map_err(|why| format!("{:?}: {why}", rule.name))?),
            };
            rules.push((rule.clone(), issuer));
        }
        let lifetime = settings.machine_session;
        Ok((!rules.is_empty()).then_some(Self { rules, lifetime }))
    }

    /// Verifies `jwt` and applies the first rule that accepts it.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn exchange(&self, jwt: &str, now: Timestamp) -> Result<Identity, Error> {
        let (rule, issuer) = self.rule_for(jwt)?;
        let _slot = issuer.slot()?;
        let claims = issuer.verify(jwt, &rule.audience, now).await?;
        let subject = claims.text("sub").unwrap_or_default();
        // Encode spaces, because a subject can contain a project's display name.
        let name = format!("{}:{}", rule.name, subject.replace(' ', "%20"));
        let name = TokenId::of_identity(&name).map_err(|why| {
            Error::Invalid(format!(
                "the JWT's subject cannot be used as a name: it {why}"
            ))
        })?;
        if !accepts(rule, &claims) {
            let has_ids = subject.starts_with("repo:") && subject.contains('@');
            let expects_names = rule.claims.get("sub").is_some_and(|it| !it.contains('@'));
            let advice = match has_ids && expects_names {
                true => {
                    "; GitHub puts ids in the subject of a new or renamed repository, so match repository_id instead of sub"
                }
                false => "",
            };
            let detail = format!(
                "the JWT of {subject:?} is valid, but its claims match no entry of oidc.machines{advice}"
            );
            return Err(Error::NoAccess { name, detail });
        }
        Ok(Identity {
            name,
            grant: rule.grant(),
            groups: Vec::new(),
            lifetime: self.lifetime,
        })
    }

    /// Selects a rule from the JWT's unverified claims. If no rule accepts them, returns the closest one, so that
    /// verification can report the cause.
    fn rule_for(&self, jwt: &str) -> Result<&(MachineRule, Arc<Issuer>), Error> {
        let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Value>(jwt)
            .map(Claims)
            .map_err(|_| {
                Error::Invalid("this is not a JWT; send the token as the issuer returned it".into())
            })?;
        let audiences = claims.values("aud");
        let trusting = self
            .rules
            .iter()
            .filter(|(rule, _)| claims.text("iss") == Some(rule.issuer.as_str()));
        trusting
            .min_by_key(|(rule, _)| (!audiences.contains(&rule.audience), !accepts(rule, &claims)))
            .ok_or_else(|| {
                Error::Invalid("the JWT's issuer is not trusted; add it to oidc.machines".into())
            })
    }
}
