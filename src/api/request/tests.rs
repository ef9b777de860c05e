//! Tests the parsing of a request's preconditions, parameters and trace context.

use super::*;
use punctual_validate::query::parse_query;

fn call(headers: &[(&str, &str)], query: &str) -> Call {
    Call {
        request: Request {
            headers: headers
                .iter()
                .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))
                .collect(),
            ..Request::default()
        },
        path: BTreeMap::new(),
        query: parse_query(query).unwrap(),
        actor: Actor::Anonymous,
        rights: Arc::new(CallerPermissions::everything()),
        dry_run: None,
    }
}

#[test]
fn conditions_come_from_headers_or_the_body() {
    let expect = |headers: &[(&str, &str)], body| call(headers, "").expect(body);
    assert_eq!(expect(&[], None).unwrap(), Expect::Any);
    let revision = |token| Expect::Revision(Revision::new(token, 3));
    assert_eq!(expect(&[], Some("9.3")).unwrap(), revision(9));
    assert_eq!(
        expect(&[("if-match", "\"7.3\"")], None).unwrap(),
        revision(7)
    );
    assert_eq!(expect(&[("if-match", "*")], None).unwrap(), Expect::Present);
    assert_eq!(
        expect(&[("if-none-match", "*")], None).unwrap(),
        Expect::Absent
    );
    for bad in [
        expect(&[("if-match", "7")], None),
        expect(&[("if-match", "7.3")], None),
        expect(&[("if-match", "W/\"7.3\"")], None),
        expect(&[("if-match", "\"7.3\"")], Some("7.4")),
        expect(&[("if-none-match", "\"7\"")], None),
        expect(&[("if-match", "*"), ("if-none-match", "*")], None),
        expect(&[("if-match", "\"7.3\""), ("if-match", "\"8.3\"")], None),
        expect(&[], Some("x")),
    ] {
        assert!(bad.unwrap_err().code.status() < 500);
    }
}

#[test]
fn an_invalid_trace_context_is_dropped() {
    let good = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    assert_eq!(
        call(&[("traceparent", good)], "").traceparent().as_deref(),
        Some(good)
    );
    for bad in [
        "",
        "x",
        &good[1..],
        &good.to_uppercase(),
        &"a".repeat(5_000),
    ] {
        assert_eq!(
            call(&[("traceparent", bad)], "").traceparent(),
            None,
            "{bad}"
        );
    }
}

#[test]
fn parameters_are_decoded_and_validated() {
    let call = call(&[], "label=a%3Db&wait_ms=5&dry_run=true&x=a+b");
    assert_eq!(call.param("label").unwrap(), Some("a=b"));
    assert_eq!(call.param("x").unwrap(), Some("a b"));
    assert_eq!(call.wait().unwrap(), Millis(5));
    assert!(call.is_dry_run().unwrap());
    assert!(parse_query("a=%zz").is_err());
    assert!(parse_query("a=%ff").is_err());
    let many = super::tests::call(&[], "wait_ms=1&wait_ms=2");
    assert!(many.wait().is_err());
    let far = super::tests::call(&[], "wait_ms=60001");
    assert!(far.wait().unwrap_err().detail.contains("60000"));
}
