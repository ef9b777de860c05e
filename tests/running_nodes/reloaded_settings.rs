//! Tests that SIGHUP reloads `[oidc]` and `[http_calls]`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use super::*;

impl Node {
    /// Replaces the sections of the configuration file, and waits until the node has read it.
    fn reload(&self, sections: &str) {
        let read = |file| fs::read_to_string(self.dir.path().join(file)).expect("a file");
        let reloads =
            || ["SIGHUP: reloaded", "SIGHUP: keeping"].map(|it| read("log").matches(it).count());
        let (config, before) = (read("node.toml"), reloads());
        let head = config.split('[').next().expect("a start");
        self.write("node.toml", &format!("{head}{sections}"));
        self.hang_up();
        eventually(|| {
            (reloads() != before)
                .then_some(())
                .ok_or_else(|| read("log"))
        });
    }
}

/// Waits for a request, and returns its connection and its head.
fn next_request(target: &TcpListener) -> (TcpStream, String) {
    target.set_nonblocking(true).expect("a listener");
    let (stream, _) = eventually(|| target.accept().map_err(|why| why.to_string()));
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head = lines.take_while(|line| !line.is_empty()).collect();
    (stream, head)
}

#[test]
fn http_settings_are_reloaded_without_interrupting_a_job() {
    let node = Node::start(1, "[http_calls]\nenabled = false", 'a');
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", target.local_addr().expect("an address"));
    eventually(|| node.run("tenant put team"));
    let run = |line: &str| node.run(&format!("{line} --tenant team"));
    run(&format!("execution submit --id slow --get {url}/slow")).expect("a job");
    let allowed = "[http_calls]\nprivate_networks = true\nallow = [\"127.0.0.1\"]\n";
    node.reload(allowed);
    let (mut slow, _) = next_request(&target);

    fs::create_dir(node.dir.path().join("team")).expect("a directory");
    node.write("team/hook", &format!("{url}/hook"));
    node.reload(&format!("{allowed}slots = 2\nsecrets = \".\"\n"));
    node.reload("[http_calls]\nslots = 0\n");
    node.wait_for_log("keeping the previous settings");
    run("channel put chat --type slack --url ${hook}").expect("a channel");
    std::thread::scope(|scope| {
        scope.spawn(|| run("channel test chat").expect("a delivery"));
        let (mut stream, head) = next_request(&target);
        assert!(head.starts_with("POST /hook"), "{head}");
        stream
            .write_all(b"HTTP/1.1 204 OK\r\n\r\n")
            .expect("a response");
        stream
    });

    node.reload("[http_calls]\nenabled = false\n");
    slow.write_all(b"HTTP/1.1 204 OK\r\n\r\n")
        .expect("a response");
    for (line, word, is_there) in [
        ("execution get slow", "succeeded", true),
        ("worker list", "node-1-", false),
    ] {
        eventually(|| {
            run(line).and_then(|text| (text.contains(word) == is_there).then_some(()).ok_or(text))
        });
    }
    assert!(target.accept().is_err(), "a request was repeated");
}

#[test]
fn single_sign_on_is_turned_on_and_off_by_a_reload() {
    let node = Node::start(1, "", 'a');
    let ask = |host: &str| {
        let mut stream =
            TcpStream::connect(node.api.trim_start_matches("http://")).expect("a connection");
        write!(
            stream,
            "GET /v1/sso HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
        )
        .expect("a request");
        std::io::read_to_string(stream).expect("a response")
    };
    assert!(ask("localhost").contains("sso_not_configured"));
    // The node stands in for an issuer that has no discovery document.
    let oidc = format!(
        "[oidc]\nissuer = \"{}\"\nclient_id = \"p\"\nredirect_url = \"https://jobs.example/sign-in/callback\"\n\
         groups = [{{ group = \"g\", roles = [\"viewer\"] }}]\n",
        node.api
    );
    for more in ["", "client_secret_file = \"absent\"\n"] {
        node.reload(&format!("{oidc}{more}"));
        assert!(ask("jobs.example").contains("issuer_unavailable"));
    }
    node.wait_for_log("keeping the previous settings: oidc.client_secret_file");
    node.reload("");
    assert!(ask("localhost").contains("sso_not_configured"));
}
