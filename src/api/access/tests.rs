//! Tests token parsing, scope patterns and the rate limit for unknown tokens.

use super::*;

const TOKEN: &str = "punctual_00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

#[test]
fn only_well_formed_bearer_tokens_are_accepted() {
    let read = |text: &str| Credential::of_header(text);
    let wanted = Credential::Token(hash(TOKEN));
    assert_eq!(read(&format!("Bearer {TOKEN}")).unwrap(), wanted);
    assert_eq!(read(&format!("bearer {TOKEN}")).unwrap(), wanted);
    for bad in [
        TOKEN.to_owned(),
        format!("Basic {TOKEN}"),
        format!("Bearer {TOKEN}0"),
        "Bearer x".to_owned(),
        String::new(),
    ] {
        let error = read(&bad).unwrap_err();
        assert_eq!(error.code, Code::Unauthenticated);
        assert!(!error.detail.contains("0011"), "{}", error.detail);
    }
    assert_eq!(format!("{wanted:?}"), "a token");
}

#[test]
fn a_connection_never_gets_the_hash_of_its_previous_token() {
    let last = LastToken::default();
    for place in 0..TOKEN.len() {
        let mut other = TOKEN.to_owned();
        other.replace_range(place..=place, "X");
        for token in [TOKEN, TOKEN, &other, &other, &TOKEN[..place]] {
            assert_eq!(last.hash(token), hash(token), "{token}");
        }
    }
    assert_eq!(format!("{last:?}"), "a token");
}

#[test]
fn credentials_round_trip_between_nodes() {
    for credential in [Credential::Vouched, Credential::Token(hash(TOKEN))] {
        let sent = credential.to_peer().unwrap();
        assert!(!sent.contains("punctual_") && !TOKEN.contains(&sent));
        assert_eq!(Credential::of_peer(&sent), credential);
    }
    assert_eq!(Credential::None.to_peer(), None);
    for odd in ["", "ab", "zz", &"é".repeat(64)] {
        assert_eq!(Credential::of_peer(odd), Credential::None);
    }
}

#[test]
fn scope_patterns_match_names_and_prefixes() {
    for (wanted, name, is_covered) in [
        ("a", "a", true),
        ("a", "ab", false),
        ("a*", "ab", true),
        ("a*", "a", true),
        ("a*", "b", false),
    ] {
        assert_eq!(covers(wanted, name), is_covered, "{wanted} {name}");
    }
}

#[test]
fn lookups_of_unknown_tokens_are_rate_limited() {
    let notes = AccessRecorder::default();
    let now = Millis(5_000);
    let let_in = (0..1_000).filter(|_| notes.may_fail(now)).count();
    assert!((1..100).contains(&let_in), "{let_in}");
    assert!(notes.may_fail(Millis(6_000)));
}
