//! Tests names, permissions and settings. `tests/sso` tests the protocol against a real provider.

use serde_json::{Value, json};

use crate::claims::Claims;
use crate::issuer::{Issuer, signing_keys};
use crate::machine_sign_in::accepts;
use crate::user_sign_in::identify;
use crate::{Error, MachineRule, Settings, SignInAttempt, http, loopback_port};
use punctual_base::time::Timestamp;
use punctual_base::vocabulary::Role::{Operator, Viewer, Worker};

fn settings() -> Settings {
    let groups = json!([
        {"group": "billing", "roles": ["operator"], "tenants": ["billing"]},
        {"group": "shop", "roles": ["operator"], "tenants": ["shop"]},
        {"group": "staff", "roles": ["viewer"]},
        {"group": "runners", "roles": ["worker"]},
    ]);
    Settings {
        issuer: Some("https://id.example.com".into()),
        client_id: Some("punctual".into()),
        redirect_url: Some("https://punctual.example.com/sign-in/callback".into()),
        groups: serde_json::from_value(groups).unwrap(),
        ..Settings::default()
    }
}

fn machine(claims: &Value) -> MachineRule {
    let rule = json!({"name": "ci", "issuer": "https://ci.example.com", "audience": "punctual", "claims": claims, "roles": ["worker"]});
    serde_json::from_value(rule).unwrap()
}

#[test]
fn groups_combine_only_where_that_adds_no_permission() {
    let grant = |groups: Value| {
        let claims = Claims(json!({"email": "a@example.com", "groups": groups}));
        let grant = identify(&settings(), &claims).unwrap().grant;
        (grant.roles, grant.tenants.map(|names| names.join(",")))
    };
    assert_eq!(
        grant(json!(["staff", "billing"])),
        (vec![Operator], Some("billing".into()))
    );
    assert_eq!(
        grant(json!(["shop", "billing"])),
        (vec![Operator], Some("billing,shop".into()))
    );
    assert_eq!(
        grant(json!(["staff", "runners"])),
        (vec![Viewer, Worker], None)
    );
    assert_eq!(grant(json!("staff")), (vec![Viewer], None));
}

#[test]
fn the_grants_of_groups_are_kept_apart_if_they_add_up() {
    let grants = |combine_groups, groups: &[&str]| {
        let claims = Claims(json!({"email": "a@example.com", "groups": groups}));
        let all = identify(
            &Settings {
                combine_groups,
                ..settings()
            },
            &claims,
        )
        .unwrap()
        .groups;
        Vec::from_iter(
            all.into_iter()
                .map(|it| (it.roles, it.tenants.map(|names| names.join(",")))),
        )
    };
    let all = ["billing", "shop", "staff"];
    assert_eq!(
        grants(true, &all),
        [
            (vec![Operator], Some("billing,shop".into())),
            (vec![Viewer], None)
        ]
    );
    assert_eq!(grants(true, &all[..2]), []);
    assert_eq!(grants(false, &all), []);
}

#[test]
fn a_person_without_a_mapped_group_has_no_access() {
    for groups in [json!(["Staff", "staff-2"]), json!([]), Value::Null] {
        let claims = Claims(json!({"email": "a@example.com", "groups": groups}));
        assert!(matches!(
            identify(&settings(), &claims),
            Err(Error::NoAccess { .. })
        ));
    }
}

#[test]
fn the_keys_of_an_object_are_groups_if_they_are_held() {
    for (groups, has_access) in [
        (json!({"staff": {"17": "example.com"}}), true),
        (json!([{"staff": {"17": "example.com"}}]), true),
        (json!({"staff": true}), true),
        (json!({"staff": false, "shop": null, "billing": []}), false),
        (json!({"other": {"staff": "staff"}}), false),
    ] {
        let claims = Claims(json!({"email": "a@example.com", "groups": groups}));
        assert_eq!(
            identify(&settings(), &claims).is_ok(),
            has_access,
            "{groups}"
        );
        assert!(!accepts(&machine(&json!({"groups": "staff"})), &claims));
    }
}

#[test]
fn a_denial_names_its_cause() {
    for (mut claims, cause) in [
        (json!({"_claim_names": {"groups": "src1"}}), "app roles"),
        (json!({"hasgroups": true}), "too many groups"),
        (json!({"iss": "https://accounts.google.com"}), "\"hd\""),
        (json!({"groups": ["/staff"]}), "sent [\"/staff\"]"),
        (json!({"_claim_names": {"address": "src1"}}), "oidc.scopes"),
    ] {
        claims["email"] = json!("a@example.com");
        let error = identify(&settings(), &Claims(claims))
            .unwrap_err()
            .to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(error.contains("scopes"), cause == "oidc.scopes", "{error}");
    }
}

#[test]
fn a_person_cannot_take_the_name_of_a_token_or_a_machine() {
    let name = |email: &str, verified: Value| {
        let claims =
            Claims(json!({"email": email, "email_verified": verified, "groups": ["staff"]}));
        identify(&settings(), &claims)
            .ok()
            .map(|identity| identity.name.to_string())
    };
    assert_eq!(name("A@Example.com", json!(true)).unwrap(), "a@example.com");
    assert_eq!(name("admin", Value::Null).unwrap(), "sso:admin");
    assert_eq!(name("ci:job@main", Value::Null).unwrap(), "sso:ci:job@main");
    for (email, verified) in [
        ("a@b", json!(false)),
        ("a@b", json!("false")),
        ("a@b\nc", json!(true)),
        ("", json!(true)),
    ] {
        assert_eq!(name(email, verified), None, "{email}");
    }
    assert_eq!(name(&"a".repeat(300), json!(true)), None);
}

#[test]
fn an_unverified_address_is_not_accepted_as_a_group() {
    let mut settings = settings();
    settings.name_claim = "sub".into();
    settings.groups_claim = "email".into();
    for verified in [true, false] {
        let claims = Claims(json!({"sub": "7", "email": "staff", "email_verified": verified}));
        assert_eq!(identify(&settings, &claims).is_ok(), verified);
    }
}

#[test]
fn a_machine_must_match_every_condition() {
    let claims = Claims(
        json!({"sub": "system:serviceaccount:jobs:w", "kubernetes.io": {"namespace": "jobs"}, "protected": true}),
    );
    for (conditions, wanted) in [
        (
            json!({"sub": "system:serviceaccount:jobs:*", "protected": "true"}),
            true,
        ),
        (json!({"kubernetes.io.namespace": "jobs"}), true),
        (json!({"kubernetes.io.namespace": "job"}), false),
        (json!({"sub": "system:*", "missing": "*"}), false),
    ] {
        assert_eq!(
            accepts(&machine(&conditions), &claims),
            wanted,
            "{conditions}"
        );
    }
}

#[test]
fn times_allow_one_minute_of_clock_difference() {
    let now = Timestamp::from_millis(1_000_000);
    for (claims, is_valid) in [
        (json!({"exp": 941}), true),
        (json!({"exp": 940}), false),
        (json!({"exp": "2000"}), false),
        (json!({"exp": 2_000, "nbf": 1_060}), true),
        (json!({"exp": 2_000, "nbf": 1_061}), false),
    ] {
        assert_eq!(
            Claims(claims.clone()).check_times(now).is_ok(),
            is_valid,
            "{claims}"
        );
    }
}

#[test]
fn unsafe_or_incomplete_settings_name_their_key() {
    assert!(settings().check().is_empty() && Settings::default().check().is_empty());
    type Change = fn(&mut Settings);
    let cases: [(&str, Change); 8] = [
        ("oidc.issuer", |s| {
            s.issuer = Some("http://id.example.com".into())
        }),
        ("oidc.client_id", |s| s.client_id = None),
        ("oidc.redirect_url", |s| {
            s.redirect_url = Some("https://punctual.example.com/".into())
        }),
        ("oidc.scopes", |s| s.scopes = "email".into()),
        ("oidc.groups", |s| s.groups.clear()),
        ("oidc.groups", |s| s.groups[0].tenants = Some(Vec::new())),
        ("oidc.machines", |s| s.machines.push(machine(&json!({})))),
        ("oidc.machines", |s| {
            s.machines
                .push(machine(&json!({"sub": "*", "aud": "punctual"})))
        }),
    ];
    for (key, change) in cases {
        let mut wrong = settings();
        change(&mut wrong);
        let keys: Vec<_> = wrong.check().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, [key]);
    }
}

#[test]
fn an_attempt_shows_only_hashes_of_its_verifier() {
    // The example of RFC 7636, appendix B.
    let attempt = SignInAttempt::resume("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
    let url = attempt.url("https://id.example.com/auth?a=b", Some(8250));
    assert!(url.contains("&code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&"));
    assert!(!url.contains(attempt.verifier()));
    assert_eq!(loopback_port(&attempt.state(Some(8250))), Some(8250));
    for state in [
        attempt.state(None).as_str(),
        "a.80",
        "a.8250@example.com",
        "a.99999",
    ] {
        assert_eq!(loopback_port(state), None, "{state}");
    }
}

#[test]
fn form_values_cannot_add_fields() {
    assert_eq!(
        http::form(&[("code", "a&b=c d"), ("", "+")]),
        "code=a%26b%3Dc+d&=%2B"
    );
}

#[test]
fn the_key_grant_or_sign_in_past_the_limit_is_reported() {
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43)});
    for count in [100, 101] {
        let (keys, has_more) = signing_keys(&json!({"keys": vec![&key; count]}));
        assert_eq!((keys.len(), has_more), (100, count == 101));
    }

    let rule =
        |n| json!({"group": format!("g{n}"), "roles": ["viewer"], "queues": [format!("q{n}")]});
    let many = Settings {
        combine_groups: true,
        groups: serde_json::from_value((0..33).map(rule).collect()).unwrap(),
        ..settings()
    };
    for count in [32, 33] {
        let groups = Vec::from_iter((0..count).map(|n| format!("g{n}")));
        let claims = Claims(json!({"email": "a@example.com", "groups": groups}));
        let is_rejected = matches!(identify(&many, &claims), Err(Error::NoAccess { detail, .. })
            if detail.contains("more than 32"));
        assert_eq!(is_rejected, count == 33);
    }

    let url = "http://127.0.0.1";
    let issuer = Issuer::new(url, http::client(url, None).unwrap());
    let slots = Vec::from_iter((0..256).map(|_| issuer.slot().unwrap()));
    assert!(matches!(issuer.slot(), Err(Error::Busy)));
    drop(slots);
    assert!(issuer.slot().is_ok());
}
