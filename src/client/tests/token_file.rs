//! Tests rotating the token file while a client runs.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_rejected_token_is_replaced_by_the_one_in_its_file() {
    let path = std::env::temp_dir().join(format!("punctual-{}", random_id()));
    std::fs::write(&path, "old\n").unwrap();
    let rejected = || problem(401, "unauthenticated", None);
    let (_, script) = client(
        "a:1",
        [
            rejected(),
            rejected(),
            rejected(),
            created_response(),
            created_response(),
        ],
    );
    let options = Options {
        token: Some(ApiToken::from_file(&path).unwrap()),
        ..Options::default()
    };
    let client = Client::with_transport(
        "a:1".parse().unwrap(),
        Arc::<ScriptedTransport>::clone(&script),
        options,
    );
    let job = SubmitExecution::default();
    // The client does not retry if the token file is unchanged or only half written.
    for text in ["old", ""] {
        std::fs::write(&path, text).unwrap();
        assert_eq!(
            client.submit_for_id(&job).await.unwrap_err().status(),
            Some(401)
        );
    }
    std::fs::write(&path, "\u{feff}new\r\n").unwrap();
    client.submit_for_id(&job).await.unwrap();
    std::fs::remove_file(&path).unwrap();
    client.submit_for_id(&job).await.unwrap();
    let seen = script.seen.lock();
    let sent: Vec<_> = seen
        .iter()
        .map(|(_, request)| request.token.as_ref().unwrap().as_str())
        .collect();
    assert_eq!(sent, ["old", "old", "old", "new", "new"]);
}
