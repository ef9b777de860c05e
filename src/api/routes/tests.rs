//! Tests which routes match which paths.

use super::*;

async fn nothing(_: Arc<Api>, _: Call) -> Result<Reply, Error> {
    Ok(Reply::empty())
}

fn routes() -> Routes {
    let row = |method, pattern| Route::new(method, pattern, pattern, handler!(nothing, Small));
    Routes::new(vec![
        row("GET", "/v1/q/{queue}"),
        row("POST", "/v1/q/{queue}:pause"),
        row("POST", "/v1/q:batch"),
        row("GET", "/v1/keys/{key}"),
        row("POST", "/v1/keys/{key}:drop"),
        row("PUT", "/v1/q/{queue}"),
        row("GET", "/"),
    ])
}

#[test]
fn names_actions_and_methods_are_told_apart() {
    let routes = routes();
    let found = |method, path| match routes.find(method, path) {
        RouteMatch::Route(route, names) => {
            let names: Vec<_> = names.into_values().collect();
            format!("{} {}", route.pattern, names.join(","))
        }
        RouteMatch::OtherMethods(methods) => format!("{methods:?}"),
        RouteMatch::Nothing => "-".to_owned(),
    };
    assert_eq!(found("GET", "/v1/q/a"), "/v1/q/{queue} a");
    assert_eq!(found("HEAD", "/v1/q/a"), "/v1/q/{queue} a");
    assert_eq!(found("POST", "/v1/q/a:pause"), "/v1/q/{queue}:pause a");
    assert_eq!(found("POST", "/v1/q:batch"), "/v1/q:batch ");
    assert_eq!(found("POST", "/v1/q/a:fly"), "-");
    assert_eq!(found("POST", "/v1/q/:pause"), "-");
    assert_eq!(found("GET", "/v1/keys/a%2Fb:c"), "/v1/keys/{key} a/b:c");
    assert_eq!(found("POST", "/v1/keys/a:drop"), "/v1/keys/{key}:drop a");
    assert_eq!(found("GET", "/v1/keys/a:drop"), r#"{"POST"}"#);
    assert_eq!(found("GET", "/v1/keys/a%3Adrop"), "/v1/keys/{key} a:drop");
    assert_eq!(found("DELETE", "/v1/q/a"), r#"{"GET", "PUT"}"#);
    assert_eq!(found("GET", "/"), "/ ");
    assert_eq!(found("GET", "/v1/q/a/"), "-");
    assert_eq!(found("GET", "/v1/q/%zz"), "-");
}
