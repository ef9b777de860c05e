//! Restores a node that has every configuration key set.

use std::fs;
use std::net::TcpListener;

use punctual::config::keys::{Files, Key, Owner, keys};
use punctual::config::{Overrides, ServeConfig};

use super::{INIT, Machine};

/// The keys that the test leaves unset, because they conflict with a certificate authority or with
/// another key that it sets.
const EXCLUDED: [&str; 5] = ["dev", "clock", "peer_secret", "tls", "peer_tls"];

/// A value other than the default, in TOML. `HOME` stands for the node's directory, and `URL` for a local server.
fn value_of(key: &Key) -> String {
    let chosen = match key.path {
        "api_hosts" | "http_calls.allow" | "http_calls.no_proxy" => r#"["jobs.invalid"]"#,
        "console_url" => r#""https://console.invalid""#,
        "feature_level_max" => "1000",
        "disk_reserve" => r#""1MiB""#,
        "log.level" => r#""warn""#,
        "log.format" => r#""json""#,
        "http_calls.proxy" | "oidc.issuer" => r#""URL""#,
        "oidc.redirect_url" => r#""URL/sign-in/callback""#,
        "oidc.scopes" => r#""openid""#,
        "oidc.name_claim" | "oidc.groups_claim" => r#""other""#,
        "oidc.machines" => {
            r#"[{ audience = "a", claims = { sub = "app:*" }, issuer = "URL", name = "ci", roles = ["producer"], ca_file = "HOME/issuer.pem", bearer_file = "HOME/bearer" }]"#
        }
        "backup.directory" => r#""HOME/kept""#,
        "backup.command" => r#"["sh", "HOME/upload.sh"]"#,
        "backup.files" => r#"["HOME/upload.sh"]"#,
        _ if key.files == Files::Read => return key.example.replacen('"', "\"HOME/", 1),
        _ if key.default.is_empty() => key.example,
        _ if key.default == "true" => "false",
        _ if key.default == "false" => "true",
        _ => {
            let mut numbers = key.default.split(|c: char| !c.is_ascii_digit());
            let number = numbers.find_map(|it| it.parse::<u64>().ok());
            let number = number.expect("a new key that is no number needs a value here");
            return (key.default).replacen(&number.to_string(), &(number + 1).to_string(), 1);
        }
    };
    chosen.to_owned()
}

fn settings_of(machine: &Machine) -> ServeConfig {
    let file = machine.home.path().join("punctual.toml");
    ServeConfig::load(Some(&file), &Overrides::default()).expect("valid settings")
}

#[test]
fn a_restore_brings_back_every_key_of_the_cluster_with_its_files_and_none_of_the_machine() {
    let [old, new, safe] = [(); 3].map(|()| Machine::new());
    let key_option = old.save_key(&format!("{INIT} --backups {}", old.ports), &safe, "key");
    // With `insecure_no_auth`, a new cluster would not store its admin token.
    let first_start = old.start(INIT);
    old.run("queue list");
    drop(first_start);
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", server.local_addr().expect("an address"));
    let [old_home, new_home] = [&old, &new].map(|it| it.home.path().display().to_string());

    let written = old.read("punctual.toml");
    let (top, _) = written.split_once("[http_calls]").expect("a section");
    let mut text = top.replace("auto_repair = true\n", "");
    let is_set = |key: &&Key| {
        key.owner != Owner::Setup
            && !EXCLUDED.contains(&key.path.split('.').next().expect("a name"))
    };
    for key in keys().filter(is_set) {
        let value = value_of(key)
            .replace("URL", &url)
            .replace("HOME", &old_home);
        text += &format!("{} = {value}\n", key.path);
    }
    old.write("punctual.toml", &text);
    let files = ServeConfig::parse(&text)
        .expect("valid settings")
        .files_read();
    for (key, path) in files.iter().filter(|(key, _)| is_set(key)) {
        let made = match path.extension().and_then(|it| it.to_str()) {
            _ if key.range.starts_with("a directory") => fs::create_dir(path),
            Some("pem") => fs::write(path, old.read("ca.pem")),
            Some("sh") => fs::write(path, "cat >/dev/null"),
            _ => fs::write(path, format!("{:x<40}", key.path)),
        };
        made.expect(key.path);
    }
    let before = settings_of(&old);
    let node = old.start(INIT);
    let backup = old.back_up(&safe);
    drop(node);
    let contents = Vec::from_iter(files.iter().map(|(_, path)| fs::read(path).ok()));
    drop(old);

    let restore = format!("{INIT} {} --restore {backup} {key_option}", new.ports);
    let notes = new.notes(&restore);
    assert!(
        !notes.contains("lacks") && !notes.contains("neither"),
        "{notes}"
    );
    let (after, defaults) = (settings_of(&new), ServeConfig::default());
    // `serve` overrides the Raft timing, as for every test's node.
    for key in keys()
        .filter(is_set)
        .filter(|it| !it.path.starts_with("raft."))
    {
        let [before, after, default] = [&before, &after, &defaults].map(key.get);
        assert_ne!(before, default, "{}", key.path);
        let moved = before.map(|it| it.replace(&old_home, &new_home));
        let expected = if key.is_restored() { moved } else { default };
        assert_eq!(after, expected, "{}", key.path);
    }
    assert_eq!(after.raft.heartbeat.as_millis(), 400);
    for ((key, path), content) in files
        .iter()
        .zip(contents)
        .filter(|((key, _), _)| is_set(key))
    {
        let place = path.display().to_string().replace(&old_home, &new_home);
        assert_eq!(fs::exists(&place).ok(), Some(key.is_restored()), "{place}");
        assert_eq!(
            fs::read(&place).ok(),
            content.filter(|_| key.is_restored()),
            "{place}"
        );
    }
    assert!(new.has("issuer.pem") && new.has("bearer"));
    let _node = new.start(INIT);
    new.run("schedule put nightly --every 1d");
}
