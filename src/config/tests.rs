//! Tests the parsing and validation of the configuration, the sample files and the generated reference.

use std::path::{Path, PathBuf};

use super::keys::keys;
use super::*;

fn repo(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

fn problems(text: &str) -> Vec<String> {
    let found = match ServeConfig::parse(text) {
        Ok(config) => config.check(),
        Err(found) => found,
    };
    ConfigError::in_flags(found)
        .to_string()
        .lines()
        .map(|l| l.trim_start_matches("configuration").to_owned())
        .collect()
}

#[test]
fn an_empty_file_is_the_default_and_usable() {
    let config = ServeConfig::parse("").unwrap();
    assert_eq!(config, ServeConfig::default());
    assert!(config.check().is_empty());
}

#[test]
fn every_documented_default_is_the_real_one() {
    for key in keys().filter(|k| !k.default.is_empty()) {
        let text = format!("{} = {}\n", key.path, key.default);
        let config = ServeConfig::parse(&text).unwrap();
        assert_eq!(config, ServeConfig::default(), "{}", key.path);
        assert_eq!((key.get)(&config).as_deref(), Some(key.default));
    }
    for key in keys().filter(|k| k.default.is_empty()) {
        let text = format!("{} = {}\n", key.path, key.example);
        let config = ServeConfig::parse(&text).unwrap();
        let shown = (key.path != "peer_secret").then_some(key.example);
        assert_eq!((key.get)(&config).as_deref(), shown, "{}", key.path);
        assert_ne!(
            config,
            ServeConfig::default(),
            "{} stores nothing",
            key.path
        );
    }
}

#[test]
fn the_reference_in_the_repository_is_current() {
    let path = repo("config/reference.toml");
    if std::env::var_os("PUNCTUAL_WRITE_REFERENCE").is_some() {
        std::fs::write(&path, reference::render()).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap();
    assert_eq!(
        kept,
        reference::render(),
        "run PUNCTUAL_WRITE_REFERENCE=1 cargo test --lib config::"
    );
    assert_eq!(ServeConfig::parse(&kept).unwrap(), ServeConfig::default());
}

#[test]
fn the_configuration_reference_page_is_current() {
    let path = repo("docs/reference/configuration.md");
    if std::env::var_os("PUNCTUAL_WRITE_REFERENCE").is_some() {
        std::fs::write(&path, reference::page()).unwrap();
    }
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        reference::page(),
        "run PUNCTUAL_WRITE_REFERENCE=1 cargo test --lib config::"
    );
}

#[test]
fn the_samples_are_usable_and_belong_together() {
    let dev = ServeConfig::load(Some(&repo("config/dev.toml")), &Overrides::default()).unwrap();
    assert!(dev.dev);
    let mut first: Option<ServeConfig> = None;
    for id in 1..=3 {
        let path = repo(&format!("config/node-{id}.toml"));
        let node = ServeConfig::load(Some(&path), &Overrides::default()).unwrap();
        assert_eq!(node.node_id, id);
        let own = node.peers.iter().find(|p| p.id == id).unwrap();
        assert_eq!(own.api_url, format!("http://{}", node.listen));
        assert_eq!(
            Some(own.peer_addr.clone()),
            node.peer_listen.map(|a| a.to_string())
        );
        assert_eq!(node.own_api_url(), own.api_url);
        match &first {
            Some(other) => {
                assert_eq!(node.peers, other.peers);
                assert_eq!(node.cluster_name, other.cluster_name);
                assert_ne!(node.data_dir, other.data_dir);
            }
            None => first = Some(node),
        }
    }
}

#[test]
fn mistakes_name_line_column_key_and_fix() {
    let found = problems("node_id = 0\nlistn = \"x\"\n[raft]\n\n[log]\nformat = \"xml\"\n");
    assert_eq!(
        found,
        [
            ":1:11: node_id: 0 is out of range (allowed: 1 to 1,000,000)",
            ":2:1: listn: unknown key; did you mean `listen`?",
            ":6:10: log.format: \"xml\" is not a valid log format (allowed: \"text\", \"json\")",
        ]
    );
}

#[test]
fn a_key_that_resembles_no_other_lists_those_of_its_section() {
    let found = problems("nothing_like_it = 1\n[raft]\nnothing_like_it = 1\n");
    let lists = |name| found.iter().map(|it| it.contains(name)).collect::<Vec<_>>();
    assert_eq!(lists("remove it, or use one of: "), [true, true]);
    assert_eq!(lists(" node_id,"), [true, false]);
    assert_eq!(lists(" heartbeat"), [false, true]);
}

#[test]
fn a_duration_without_a_unit_is_rejected_with_a_hint() {
    let found = problems("[raft]\nheartbeat = \"5\"\n");
    assert!(
        found[0].starts_with(":2:13: raft.heartbeat: \"5\" is not a duration"),
        "{found:?}"
    );
    assert!(found[0].contains("(allowed: 10ms to 10s"), "{found:?}");
    let found = problems("[raft]\nheartbeat = \"5ms\"\n");
    assert!(found[0].contains("5ms is out of range"), "{found:?}");
}

#[test]
fn broken_toml_names_its_line() {
    let found = problems("node_id = 1\nlisten = \n");
    assert!(found[0].starts_with(":2:"), "{found:?}");
    assert!(found[0].contains("not TOML"), "{found:?}");
}

#[test]
fn a_peer_must_be_complete_and_known() {
    let found = problems(
        "peer_listen = \"127.0.0.1:7170\"\n[[peers]]\nid = 1\npeer_addr = \"nowhere\"\nurl = \"x\"\n",
    );
    assert_eq!(
        found,
        [
            ":2:1: peers: this [[peers]] entry has no `api_url`; add it",
            ":4:13: peers.peer_addr: \"nowhere\" is not host:port; write \"10.0.0.1:7170\"",
            ":5:1: peers.url: unknown key; [[peers]] has id, peer_addr, api_url",
        ]
    );
}

#[test]
fn contradictions_between_keys_are_found() {
    let two = "[[peers]]\nid = 2\npeer_addr = \"a:1\"\napi_url = \"http://a:2\"\n";
    for (text, expected) in [
        (
            "clock = \"manual\"",
            "clock: the manual clock exists only in development",
        ),
        (
            "peer_listen = \"0.0.0.0:7170\"",
            "peer_listen: 0.0.0.0:7170 is reachable",
        ),
        (
            "dev = true\nlisten = \"10.0.0.1:7070\"",
            "listen: in development mode, the node listens only on loopback",
        ),
        (
            "raft.heartbeat = \"200ms\"",
            "raft.heartbeat: must be below half",
        ),
        (
            "raft.election_max = \"250ms\"",
            "raft.election_max: must be above",
        ),
        (
            "tls.certificate_file = \"a.pem\"",
            "tls.key_file: is missing",
        ),
        (
            "tls.key_file = \"a.pem\"",
            "tls.certificate_file: is missing",
        ),
        (
            "api_url = \"http://a:1\"\ntls.key_file = \"k\"\ntls.certificate_file = \"c\"",
            "api_url: http://a:1: [tls] is set",
        ),
        ("log.level = \"loud=very\"", "log.level: "),
        (
            "join = true",
            "join: a node that joins a cluster needs peer_listen",
        ),
        (
            &format!("join = true\npeer_listen = \"127.0.0.1:7170\"\n{two}"),
            "peers: cannot be combined with join",
        ),
        (two, "peer_listen: is missing"),
        (two, "node_id: 1 is not among [[peers]]"),
        (&format!("{two}{two}"), "peers.id: id 2 appears twice"),
    ] {
        let found = problems(text);
        assert!(
            found.iter().any(|p| p.contains(expected)),
            "{text}: {found:?}"
        );
    }
}

#[test]
fn nodes_on_several_machines_need_a_secret() {
    let peers = "insecure_no_auth = true\npeer_listen = \"0.0.0.0:7170\"\n";
    let far = "peer_listen = \"127.0.0.1:7170\"\n[[peers]]\nid = 1\npeer_addr = \"b:1\"\napi_url = \"http://b:2\"\n";
    for (text, key) in [(peers, "peer_listen: "), (far, "peers.peer_addr: ")] {
        let found = problems(text).join("\n");
        assert!(
            found.contains(key) && found.contains("openssl rand -hex 32"),
            "{found}"
        );
        for cure in [
            "peer_secret = \"0123456789abcdef0123456789abcdef\"",
            "peer_secret_file = \"peer-secret\"",
            "peer_port_unprotected = true",
            "peer_tls = { ca_file = 'a', certificate_file = 'c', key_file = 'k' }",
        ] {
            assert_eq!(problems(&format!("{cure}\n{text}")), [""; 0], "{cure}");
        }
    }
    let half = problems("peer_tls = { certificate_file = 'c', key_file = 'k' }");
    assert!(half.join("").contains("peer_tls.ca_file: is missing"));
    let example = format!("peer_secret = {:?}", keys::EXAMPLE_SECRET);
    assert!(problems(&example).join("").contains("publicly known"));
}

#[test]
fn the_consoles_certificate_needs_a_name_that_no_host_or_application_uses() {
    let node = "authority_file = 'a'\napi_url = 'https://jobs-1.example:7070'\napi_hosts = ['jobs.example']\n\
                peer_listen = '0.0.0.0:7170'\npeer_addr = 'peer-1.example:7170'\n";
    let files = "console_tls = { certificate_file = 'c', key_file = 'k' }\n";
    let with = |url: &str| problems(&format!("{node}{files}console_url = '{url}'")).join("\n");
    assert_eq!(with("https://console.example:7070"), "");
    for (url, why) in [
        ("https://JOBS-1.example", "is also in api_url"),
        ("https://jobs.example.:7070", "is also in api_hosts"),
        ("https://peer-1.example", "is also in peer_addr"),
        ("https://localhost:7070", "is also a name of this machine"),
        ("https://10.0.0.1:7070", "must have the DNS name"),
        ("https://[::1]:7070", "must have the DNS name"),
        ("http://console.example", "must have the DNS name"),
    ] {
        assert!(with(url).contains(why), "{url}: {}", with(url));
    }
    for (text, why) in [
        (format!("{node}{files}"), "must have the DNS name"),
        (
            format!("{node}console_tls.key_file = 'k'"),
            "needs both files",
        ),
        (files.to_owned(), "use [tls] instead"),
    ] {
        assert!(problems(&text).join("").contains(why), "{text}");
    }
}

#[test]
fn a_secret_comes_from_the_file_named_or_the_environment_and_is_never_shown() {
    let dir = tempfile::tempdir().unwrap();
    let (path, secret) = (dir.path().join("p.toml"), dir.path().join("peer-secret"));
    std::fs::write(&path, format!("peer_secret_file = {secret:?}\n")).unwrap();
    let load = |flags: &Overrides| ServeConfig::load(Some(&path), flags);
    let missing = load(&Overrides::default()).unwrap_err().to_string();
    assert!(missing.contains("peer-secret cannot be read"), "{missing}");
    std::fs::write(&secret, "short-and-known\n").unwrap();
    let short = load(&Overrides::default()).unwrap_err().to_string();
    assert!(short.contains("shorter than 32") && !short.contains("short-and-known"));
    let text = "0123456789abcdef0123456789abcdef";
    std::fs::write(&secret, format!("{text}\n")).unwrap();
    let config = load(&Overrides::default()).unwrap();
    assert_eq!(config.peer_secrets, PeerSecrets::read(text).unwrap());
    assert!(!format!("{config:?}").contains(text));
    let told = PeerSecrets::read("fedcba9876543210fedcba9876543210").unwrap();
    let flags = Overrides {
        peer_secrets: Some(told.clone()),
        ..Overrides::default()
    };
    assert_eq!(load(&flags).unwrap().peer_secrets, told);
}

#[test]
fn flags_override_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p.toml");
    std::fs::write(&path, "listen = \"127.0.0.1:1\"\nnode_id = 9\n").unwrap();
    let flags = Overrides {
        dev: true,
        listen: Some("127.0.0.1:2".parse().unwrap()),
        clock: Some(ClockMode::Manual),
        ..Overrides::default()
    };
    let config = ServeConfig::load(Some(&path), &flags).unwrap();
    assert_eq!(config.listen.port(), 2);
    assert_eq!(config.node_id, 9);
    assert_eq!(config.clock, ClockMode::Manual);
    let missing = ServeConfig::load(Some(&dir.path().join("no.toml")), &flags).unwrap_err();
    assert!(
        missing.to_string().contains("no.toml: cannot be read"),
        "{missing}"
    );
}

#[test]
fn the_effective_configuration_says_where_each_value_comes_from() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p.toml");
    let secret = "0123456789abcdef0123456789abcdef";
    let text = format!(
        "node_id = 2\npeer_listen = \"127.0.0.1:7170\"\npeer_secret = \"{secret}\"\n[raft]\n\nheartbeat = \"60ms\"\n\
         [[peers]]\nid = 2\npeer_addr = \"a:1\"\napi_url = \"http://a:2\"\n"
    );
    std::fs::write(&path, &text).unwrap();
    let flags = Overrides {
        listen: Some("127.0.0.1:2".parse().unwrap()),
        ..Overrides::default()
    };
    let loaded = Loaded::read(Some(&path), &flags).unwrap();
    let settings = loaded.settings();
    let of = |key: &str| {
        let found = settings.iter().find(|s| s.key == key).unwrap();
        let source = found.source.replace(&path.display().to_string(), "FILE");
        (found.value.clone().unwrap_or_default(), source)
    };
    for (key, value, source) in [
        ("node_id", "2", "FILE:1"),
        ("raft.heartbeat", "\"60ms\"", "FILE:6"),
        ("listen", "\"127.0.0.1:2\"", "--listen"),
        ("cluster_name", "\"punctual\"", "default"),
        ("api_url", "\"http://a:2\"", "default"),
        ("peer_secret", "", "FILE:3"),
    ] {
        assert_eq!(of(key), (value.to_owned(), source.to_owned()), "{key}");
    }
    let shown = loaded.render();
    assert!(!shown.contains(secret), "{shown}");
    let again = ServeConfig::parse(&shown).unwrap();
    let wanted = ServeConfig {
        peer_secrets: PeerSecrets::default(),
        api_url: Some("http://a:2".to_owned()),
        ..loaded.config
    };
    assert_eq!(again, wanted, "{shown}");
}

#[test]
fn contradictions_are_reported_with_the_position_of_their_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p.toml");
    std::fs::write(&path, "node_id = 2\n\nclock = \"manual\"\n").unwrap();
    let said = ServeConfig::load(Some(&path), &Overrides::default());
    let said = said.unwrap_err().to_string();
    assert!(said.contains("p.toml:3:9: clock: "), "{said}");
    let flags = Overrides {
        clock: Some(ClockMode::Manual),
        ..Overrides::default()
    };
    let said = ServeConfig::load(Some(&path), &flags).unwrap_err();
    assert!(said.to_string().contains("p.toml: clock: "), "{said}");
}

#[test]
fn an_unusable_peer_addr_is_rejected() {
    let listens = "peer_listen = '127.0.0.1:1'\n";
    let listed =
        format!("{listens}[[peers]]\nid = 1\npeer_addr = 'localhost:1'\napi_url = 'http://a'");
    for (address, rest, words) in [
        ("a:1", "", "needs peer_listen"),
        ("[::]:1", listens, "wildcard"),
        ("a:1", &listed, "differs"),
    ] {
        let config = ServeConfig::parse(&format!("peer_addr = '{address}'\n{rest}")).unwrap();
        assert!(config.check()[0].message.contains(words), "{words}");
    }
}

#[test]
fn inherited_backup_settings_apply_unless_the_file_has_its_own_table() {
    let directory = tempfile::tempdir().unwrap();
    let (file, defaults) = (
        directory.path().join("punctual.toml"),
        directory.path().join(BACKUP_DEFAULTS),
    );
    let load = |own: &str| {
        std::fs::write(&file, format!("dev = true\n{own}")).unwrap();
        Loaded::read(Some(&file), &Overrides::default())
    };
    let inherited = BackupConfig {
        schedule: Some("0 3 * * *".to_owned()),
        directory: Some("/b".into()),
        command: vec!["sh".to_owned(), "cat > \"{name}\" \\".to_owned()],
        ..BackupConfig::default()
    };
    std::fs::write(&defaults, inherited.to_toml().unwrap()).unwrap();
    let loaded = load("").unwrap();
    assert_eq!(loaded.config.backup, inherited);
    assert!(loaded.render().contains("backup-defaults.toml:2"));
    assert_eq!(load("[backup]").unwrap().config.backup.schedule, None);
    let own = load("[backup]\nschedule = \"0 4 * * *\"\ndirectory = \"/c\"").unwrap();
    assert!(own.config.backup.command.is_empty());

    std::fs::write(&defaults, "node_id = 2").unwrap();
    let error = load("").unwrap_err().to_string();
    assert!(
        error.contains("backup-defaults.toml:1:11: node_id: only [backup]"),
        "{error}"
    );
}

#[test]
fn a_tenth_node_is_rejected() {
    let peer = |id| {
        format!("[[peers]]\nid = {id}\npeer_addr = \"n{id}:1\"\napi_url = \"http://n{id}:2\"\n")
    };
    for count in [9, 10] {
        let found = problems(&String::from_iter((1..=count).map(peer)));
        let is_rejected = found.iter().any(|it| it.contains("at most nine nodes"));
        assert_eq!(is_rejected, count == 10, "{found:?}");
    }
}
