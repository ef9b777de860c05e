//! Signs users in with the authorization code flow and PKCE, and maps their groups to permissions.

use serde_json::Value;

use crate::claims::Claims;
use crate::issuer::Issuer;
use crate::settings::{CALLBACK_PATH, PERSON_PREFIX};
use crate::{Error, Grant, GroupRule, Identity, Settings, SignInAttempt, http};
use punctual_base::ids::TokenId;
use punctual_base::time::Timestamp;

/// How much of a provider's error is shown.
const ERROR_CHARACTERS: usize = 200;
/// Maximum number of different grants in a session. Every request of the session compares them.
const GRANTS_MAX: usize = 32;
const GOOGLE: &str = "https://accounts.google.com";

/// Signs users in at the configured identity provider.
pub struct UserSignIn {
    issuer: Issuer,
    client_id: String,
    redirect_url: String,
    settings: Settings,
}

impl UserSignIn {
    pub(crate) fn new(settings: &Settings) -> Result<Option<Self>, (&'static str, String)> {
        let (Some(url), Some(client_id), Some(redirect_url)) = (
            &settings.issuer,
            &settings.client_id,
            &settings.redirect_url,
        ) else {
            return Ok(None);
        };
        if let Some(path) = &settings.client_secret_file {
            http::secret(path).map_err(|why| ("oidc.client_secret_file", why))?;
        }
        let client =
            http::client(url, settings.ca_file.as_deref()).map_err(|why| ("oidc.ca_file", why))?;
        Ok(Some(Self {
            issuer: Issuer::new(url, client),
            client_id: client_id.clone(),
            redirect_url: redirect_url.clone(),
            settings: settings.clone(),
        }))
    }

    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer.url
    }

    /// The console's address, without a trailing slash. A sign-in must start there, because its cookie belongs to one host.
    #[must_use]
    pub fn console_url(&self) -> &str {
        self.redirect_url.trim_end_matches(CALLBACK_PATH)
    }

    /// The host name in the console's address.
    #[must_use]
    pub fn console_host(&self) -> Option<String> {
        self.settings.console_host()
    }

    /// The provider's sign-in page, without the parameters that [`SignInAttempt::url`] adds.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Busy`].
    pub async fn authorization_url(&self) -> Result<String, Error> {
        let _slot = self.issuer.slot()?;
        let metadata = self.issuer.metadata().await?;
        let mut url = self
            .issuer
            .endpoint(&metadata.discovery, "authorization_endpoint")?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", self.client_id.as_str()),
            ("redirect_uri", self.redirect_url.as_str()),
            ("scope", self.settings.scopes.as_str()),
        ]);
        Ok(url.into())
    }

    /// Redeems an authorization code, which the provider accepts only once.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn redeem(
        &self,
        code: &str,
        attempt: &SignInAttempt,
        now: Timestamp,
    ) -> Result<Identity, Error> {
        let _slot = self.issuer.slot()?;
        let metadata = self.issuer.metadata().await?;
        let tokens = self.tokens(&metadata.discovery, code, attempt).await?;
        let missing = || Error::Unavailable("the provider's response contains no ID token".into());
        let id_token = tokens["id_token"].as_str().ok_or_else(missing)?;
        let mut claims = self.issuer.verify(id_token, &self.client_id, now).await?;
        if claims.text("nonce") != Some(attempt.nonce().as_str()) {
            return Err(Error::Invalid(
                "the ID token's nonce belongs to another sign-in; sign in again".into(),
            ));
        }
        if claims
            .text("azp")
            .is_some_and(|party| party != self.client_id)
        {
            return Err(Error::Invalid(
                "the ID token was issued to another client (azp)".into(),
            ));
        }
        let is_complete =
            claims.has(&self.settings.name_claim) && claims.has(&self.settings.groups_claim);
        if let Some(token) = tokens["access_token"].as_str().filter(|_| !is_complete) {
            self.add_user_info(&metadata.discovery, token, &mut claims)
                .await?;
        }
        identify(&self.settings, &claims)
    }

    async fn tokens(
        &self,
        discovery: &Value,
        code: &str,
        attempt: &SignInAttempt,
    ) -> Result<Value, Error> {
        let url = self.issuer.endpoint(discovery, "token_endpoint")?;
        let secret = self
            .settings
            .client_secret_file
            .as_deref()
            .map(http::secret);
        let secret = secret.transpose().map_err(Error::Unavailable)?;
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", attempt.verifier()),
            ("redirect_uri", self.redirect_url.as_str()),
        ];
        let mut request = self.issuer.client.post(url.clone());
        let methods = discovery["token_endpoint_auth_methods_supported"].as_array();
        let takes_basic =
            methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        match &secret {
            Some(secret) if takes_basic => {
                // RFC 6749, section 2.3.1: the client id and secret are form-encoded before they are used for Basic
                // authentication.
                let encode =
                    |text: &str| http::form(&[("", text)]).trim_start_matches('=').to_owned();
                request = request.basic_auth(encode(&self.client_id), Some(encode(secret)));
            }
            _ => {
                fields.push(("client_id", self.client_id.as_str()));
                fields.extend(secret.as_deref().map(|secret| ("client_secret", secret)));
            }
        }
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        let (status, body) = http::send(request.body(http::form(&fields)), &url).await?;
        let error = body["error"].as_str().unwrap_or_default();
        let error: String = error.chars().take(ERROR_CHARACTERS).collect();
        match (status, error.as_str()) {
            (200, _) => Ok(body),
            (429 | 500.., _) => Err(Error::Unavailable(format!("{url} responded with status {status}"))),
            (_, "invalid_grant") => Err(Error::Invalid(
                "the provider rejected the code: it has expired, was already used, or belongs to another sign-in; sign in again".into(),
            )),
            _ => Err(Error::Invalid(format!(
                "the provider rejected the request with {error:?}; check oidc.client_id and oidc.client_secret_file"
            ))),
        }
    }

    /// Adds the claims from the user info endpoint. Many providers leave the e-mail address or groups out of the ID
    /// token.
    async fn add_user_info(
        &self,
        discovery: &Value,
        token: &str,
        claims: &mut Claims,
    ) -> Result<(), Error> {
        let Ok(url) = self.issuer.endpoint(discovery, "userinfo_endpoint") else {
            return Ok(());
        };
        let info = http::read(self.issuer.client.get(url.clone()).bearer_auth(token), &url).await?;
        if info["sub"] != claims.0["sub"] {
            return Err(Error::Invalid(
                "the provider's user info is about another person than the ID token".into(),
            ));
        }
        if let (Value::Object(known), Value::Object(info)) = (&mut claims.0, info) {
            for (name, value) in info {
                known.entry(name).or_insert(value);
            }
        }
        Ok(())
    }
}

/// Explains why no entry of `oidc.groups` matched. The text follows the person's name.
fn why_no_access(claim: &str, claims: &Claims) -> String {
    if claims.has(claim) {
        let sent = format!("{:?}", claims.groups(claim));
        let sent: String = sent.chars().take(ERROR_CHARACTERS).collect();
        return format!(
            "is in no group that has access; ask an administrator to add one of your groups to oidc.groups. The provider sent {sent}"
        );
    }
    // Entra ID replaces over 200 groups with a link (OpenID Connect Core, section 5.6.2), or with `hasgroups`.
    let is_overage = claims.has(&format!("_claim_names.{claim}"))
        || claim == "groups" && claims.matches("hasgroups", "true");
    let advice = if is_overage {
        "the account has too many groups to fit in a token (group overage). Use app roles with oidc.groups_claim = \"roles\", or send only the groups that are assigned to the application"
    } else if claim == "hd" {
        "sign in with a Google Workspace account"
    } else if claims.text("iss") == Some(GOOGLE) {
        "Google never sends groups, so set oidc.groups_claim to \"hd\" (the domain) or \"email\""
    } else {
        "check that the account has a group or role there, then check oidc.groups_claim and oidc.scopes"
    };
    format!("has no access, because the provider sent no claim {claim:?}; {advice}")
}

/// The name and permissions of the person with these verified claims.
pub(crate) fn identify(settings: &Settings, claims: &Claims) -> Result<Identity, Error> {
    let claim = &settings.name_claim;
    let text = claims.text(claim).ok_or_else(|| {
        Error::Invalid(format!(
            "the provider sent no claim {claim:?}; check oidc.scopes and oidc.name_claim"
        ))
    })?;
    let trusts_email = claim == "email" || settings.groups_claim == "email";
    if trusts_email && claims.matches("email_verified", "false") {
        return Err(Error::Invalid(
            "the provider has not verified your e-mail address; verify it and sign in again".into(),
        ));
    }
    // A person's name must never equal a machine's, which has the form `RULE:SUBJECT`. So anything but an e-mail
    // address without a colon gets a reserved prefix.
    let text = match text.contains('@') && !text.contains(':') {
        true => text.to_ascii_lowercase(),
        false => format!("{PERSON_PREFIX}:{text}"),
    };
    let name = TokenId::of_identity(&text).map_err(|why| {
        Error::Invalid(format!(
            "the claim {claim:?} cannot be used as a name: it {why}; check oidc.name_claim"
        ))
    })?;
    let groups = claims.groups(&settings.groups_claim);
    let rules = settings
        .groups
        .iter()
        .filter(|rule| groups.contains(&rule.group));
    let Some(grant) = rules
        .clone()
        .map(GroupRule::grant)
        .reduce(|all, next| all.merge(&next))
    else {
        let detail = format!("{name} {}", why_no_access(&settings.groups_claim, claims));
        return Err(Error::NoAccess { name, detail });
    };
    let groups = distinct_grants(rules.filter(|_| settings.combine_groups));
    if groups.len() > GRANTS_MAX {
        let detail = format!(
            "{name} is in groups with more than {GRANTS_MAX} different sets of permissions; replace some of them with one wider group in oidc.groups"
        );
        return Err(Error::NoAccess { name, detail });
    }
    Ok(Identity {
        name,
        grant,
        groups,
        lifetime: settings.session,
    })
}

/// Joins the grants that differ only in their tenants. Returns none if one grant remains, which a plain token can hold.
fn distinct_grants<'a>(rules: impl Iterator<Item = &'a GroupRule>) -> Vec<Grant> {
    let anywhere = |grant: &Grant| Grant {
        tenants: None,
        ..grant.clone()
    };
    let mut all = Vec::<Grant>::new();
    for grant in rules.map(GroupRule::grant) {
        match all.iter_mut().find(|it| anywhere(it) == anywhere(&grant)) {
            Some(alike) => *alike = grant.merge(alike),
            None => all.push(grant),
        }
    }
    if all.len() > 1 { all } else { Vec::new() }
}
