//! Follows the guides together on one node: no token that they recommend may give an application a shell on a host.

use super::commands::run_page;
use super::links::{files, is_page};
use super::read;

const SET_UP: &str = r#"
export PUNCTUAL_TOKEN=punctual_$(openssl rand -hex 32)
echo "$PUNCTUAL_TOKEN" > admin-token
printf 'node_id = 1\nadmin_token_file = "admin-token"\n' > node.toml
punctual serve --config node.toml &
for tenant in shop billing; do punctual tenant put $tenant; done
set -x
queue=cron-db1 team=billing
warns() { punctual token create "$@" 2> notes > token || exit; grep -q 'can run commands' notes; }
is_quiet() { if warns "$@"; then exit 1; fi; }
is_denied() {
  if punctual --token-file token "$@" --command id 2> error; then exit 1; fi
  grep -E '\((403|404) ' error
}
check() {
  is_quiet "$@"
  is_denied execution submit --host db1
  is_denied schedule put everywhere --every 1h --each host
}
# The other tenant's job is older, so a worker that served it would run it no later than the host's second job.
check_host() {
  other=$(punctual --tenant shop execution submit --host db1 --command id -o json | grep -oP '"execution_id":"\K[^"]+')
  punctual --token-file token worker --host db1 --run-payload-commands &
  for _ in 1 2; do punctual execution submit --host db1 --command id --wait; done
  punctual --tenant shop execution get "$other" -o json | grep '"state":"ready"'
  kill $!; wait $!
}
"#;

fn run(lines: &str) {
    run_page("the tokens", &format!("```sh{SET_UP}{lines}\n```"));
}

/// The name and flags of each `token create` in the manual and the READMEs.
fn recommended() -> Vec<(String, String)> {
    let arguments = |line: &str| {
        let (_, rest) = line.split_once("punctual token create ")?;
        let (name, flags) = rest.split(['>', ')', '#', '`']).next()?.split_once(' ')?;
        flags
            .contains("--role")
            .then(|| (name.to_owned(), flags.trim().to_owned()))
    };
    let all = files();
    let pages = all.iter().filter(|(path, _)| is_page(path));
    pages
        .map(|(_, text)| text.replace("\\\n", " "))
        .flat_map(|text| Vec::from_iter(text.lines().filter_map(arguments)))
        .collect()
}

#[test]
fn no_recommended_token_lets_an_application_run_commands() {
    let mut tokens = recommended();
    // This person operates the whole cluster, including its hosts.
    tokens.retain(|(name, _)| name != "ada");
    tokens.sort();
    tokens.dedup();
    let mut lines = String::new();
    for (number, (name, flags)) in tokens.iter().enumerate() {
        let is_limited = flags.contains("--for-tenant") && flags.contains("--for-queue");
        // Reading metrics needs an unscoped token.
        assert!(is_limited || flags == "--role viewer", "{name} {flags}");
        lines += &format!("check token-{number} {flags}\n");
        if name.contains("$queue") {
            lines += "check_host\n";
        }
    }
    assert!(tokens.len() > 8 && lines.contains("check_host"), "{lines}");
    run(&lines);
}

#[test]
fn machines_that_sign_in_are_limited_too() {
    let guide = read("docs/guides/single-sign-on.md");
    let counts =
        ["\n[[oidc.machines]]", "\ntenants = ", "\nqueues = "].map(|it| guide.matches(it).count());
    assert_eq!(counts, [counts[0].max(1); 3]);
}

#[test]
fn creating_a_token_that_reaches_a_host_gives_a_warning() {
    run("warns a --role producer --for-tenant shop -o json
        python3 -m json.tool token
        warns b --role producer --for-queue mail --for-queue 'c*'
        warns c --role producer --for-queue cron-db1
        warns d --role operator --for-tenant shop --for-queue 'all-*'
        warns --mint --role producer
        is_quiet e --role admin
        is_quiet f --role operator
        is_quiet g --role producer --for-queue scripts
        punctual worker --queue scripts --run-payload-commands &
        punctual execution submit --queue scripts --command id --wait
        warns h --role producer --for-queue scripts");
}
