//! Tests what the CLI says about the creators and the expiry of tokens.

use super::{punctual, serve};

const REVOKED: (u16, &str) = (204, "");
const FIRST_PAGE: (u16, &str) = (
    200,
    r#"{"items":[{"token":"a","created_by":"ann"},{"token":"b","created_by":"bob"}],"next_cursor":"c"}"#,
);
const LAST_PAGE: (u16, &str) = (
    200,
    r#"{"items":[{"token":"ci","created_by":"ann","parent":"ann"},{"token":"d","created_by":"ann"}]}"#,
);

#[test]
fn revoking_a_token_names_those_that_its_holder_created() {
    let root = (200, r#"{"token":"root","roles":["admin"]}"#);
    let ann = (200, r#"{"token":"ann","roles":["admin"]}"#);
    for answers in [
        [root, REVOKED, FIRST_PAGE, LAST_PAGE],
        [ann, FIRST_PAGE, LAST_PAGE, REVOKED],
    ] {
        let (code, out, err) = punctual(&serve(&answers).url, &["token", "revoke", "ann"]);
        assert_eq!((code, out.as_str()), (0, "revoked ann\n"));
        assert!(err.contains("still valid: a, d;"), "{err}");
    }
    let viewer = serve(&[(200, r#"{"token":"ann","roles":["viewer"]}"#), REVOKED]);
    let (code, _, err) = punctual(&viewer.url, &["token", "revoke", "ann"]);
    assert_eq!((code, err.as_str()), (0, ""));
}

#[test]
fn a_rotation_says_when_it_keeps_the_expiry() {
    let rotated = r#"{"secret":"s","token":{"token":"app","expires_at":"2030-01-01T00:00:00Z"}}"#;
    for (flags, is_kept) in [(&[][..], true), (&["--expires-in", "90d"], false)] {
        let server = serve(&[(201, rotated)]);
        let (_, out, err) = punctual(&server.url, &[&["token", "rotate", "app"], flags].concat());
        assert_eq!(out, "s\n");
        assert_eq!(err.contains("still expires"), is_kept, "{err}");
        assert_eq!(server.request(0).1.get("expires_in").is_none(), is_kept);
    }
}
