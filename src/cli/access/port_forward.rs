//! Rewrites a sign-in link, or explains how to reach it, if its host is a Kubernetes pod. The Helm chart produces such
//! links when there is no ingress.

use punctual_base::address::split_port;

use crate::output::Output;

/// Prints a sign-in link. If its host is a pod, a note says how to reach that pod.
pub(super) fn print_link(link: &str, output: &Output) {
    match through_port_forward(link) {
        Some((link, note)) => {
            output.line(&link);
            note.lines().for_each(|line| output.note(line));
        }
        None => output.line(link),
    }
}

/// Whether the sign-in link's host is a Kubernetes pod. Such a link is for browsers only: `punctual join` would save
/// the pods' addresses, which are internal to Kubernetes.
pub(super) fn is_for_pod(link: &str) -> bool {
    through_port_forward(link).is_some()
}

/// If the link's host is a Kubernetes pod (`POD.NAME-peers.NAMESPACE.svc.DOMAIN`), returns the link to print and a note
/// that explains how to reach the pod with `kubectl port-forward`.
fn through_port_forward(link: &str) -> Option<(String, String)> {
    let (scheme, rest) = link.split_once("://")?;
    let (address, path) = rest.split_once('/')?;
    let (host, port) = split_port(address)?;
    let [pod, service, namespace, "svc", ..] = host.split('.').collect::<Vec<_>>()[..] else {
        return None;
    };
    service.ends_with("-peers").then_some(())?;
    let (link, step) = match scheme {
        // Rewrite an HTTP link to `localhost`, the only host for which browsers keep the session cookie without TLS.
        "http" => (
            format!("http://localhost:{port}/{path}"),
            "The link works while this command runs on the same computer",
        ),
        // Over HTTPS, keep the pod's name in the link: the certificate is for that name, and some
        // networks can reach the pod.
        _ => (
            link.to_owned(),
            "Outside Kubernetes, change the link's host to localhost (the browser warns unless the certificate names it), and open it while this command runs",
        ),
    };
    let note = format!(
        "{step}:\n  kubectl -n {namespace} port-forward pod/{pod} {port}\nFor links that work without it, set ingress.host or config.console_url in the Helm chart."
    );
    Some((link, note))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_link_to_a_pod_gets_a_port_forward() {
        let pod = "jobs-1.jobs-peers.prod.svc.cluster.local:7070/sign-in/x";
        for (scheme, expected) in [("http", "localhost:7070/sign-in/x"), ("https", pod)] {
            let (link, note) = through_port_forward(&format!("{scheme}://{pod}")).unwrap();
            assert_eq!(link, format!("{scheme}://{expected}"));
            assert!(note.contains("kubectl -n prod port-forward pod/jobs-1 7070\n"));
        }
        for host in [
            "jobs.example.com",
            "127.0.0.1:7070",
            "[::1]:7070",
            "a.b.c.svc.example.com:7070",
        ] {
            assert_eq!(
                through_port_forward(&format!("http://{host}/sign-in/x")),
                None
            );
        }
    }
}
