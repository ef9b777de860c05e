//! The keys that stand in a section, such as `[raft]`. Callers: [`super::keys`].

use std::path::PathBuf;

use super::{Key, Scope, key};
use crate::config::typed::{
    boolean, bytes, count, host_patterns, list, log_format, path_of, plain, quoted, size_of, span,
    span_of, text,
};

pub(super) const KEYS: &[Key] = &[
    Key {
        default: "\"info\"",
        range: "error, warn, info, debug, trace; per module: \"info,punctual_raft=debug\"",
        set: |c, v| text(v).map(|t| c.log.level = t),
        get: |c| quoted(&c.log.level),
        ..key("log.level", &["What is logged, to standard error."])
    },
    Key {
        default: "\"text\"",
        range: "\"text\", \"json\"",
        set: |c, v| log_format(v).map(|f| c.log.format = f),
        get: |c| quoted(c.log.format.as_str()),
        ..key("log.format", &["Form of a log line."])
    },
    Key {
        example: "\"certificate.pem\"",
        range: "a file, relative to the working directory; together with tls.key_file",
        set: |c, v| text(v).map(|t| c.tls.certificate_file = Some(PathBuf::from(t))),
        get: |c| path_of(c.tls.certificate_file.as_deref()),
        ..key(
            "tls.certificate_file",
            &[
                "The certificate that the API shows its clients, in PEM, and behind it those between it and the",
                "authority that they trust. With it the API speaks HTTPS only (TLS 1.2 and 1.3, HTTP/1.1 and HTTP/2).",
                "Both files are read again when they change.",
            ],
        )
    },
    Key {
        example: "\"key.pem\"",
        range: "a file, relative to the working directory; together with tls.certificate_file",
        set: |c, v| text(v).map(|t| c.tls.key_file = Some(PathBuf::from(t))),
        get: |c| path_of(c.tls.key_file.as_deref()),
        ..key(
            "tls.key_file",
            &[
                "The private key of that certificate, in PEM. Only the node should be able to read it.",
            ],
        )
    },
    Key {
        example: "\"peer-ca.pem\"",
        range: "a file, relative to the working directory; all of [peer_tls] or nothing",
        set: |c, v| text(v).map(|t| c.peer_ca_file = Some(PathBuf::from(t))),
        get: |c| path_of(c.peer_ca_file.as_deref()),
        ..key(
            "peer_tls.ca_file",
            &[
                "The authorities that sign the certificates of nodes, in PEM. With it nodes speak only mutual TLS 1.3",
                "to each other. All three files are read again when they change.",
            ],
        )
    },
    Key {
        example: "\"peer.pem\"",
        range: "a file, relative to the working directory; all of [peer_tls] or nothing",
        set: |c, v| text(v).map(|t| c.peer_tls.certificate_file = Some(PathBuf::from(t))),
        get: |c| path_of(c.peer_tls.certificate_file.as_deref()),
        ..key(
            "peer_tls.certificate_file",
            &[
                "This node's certificate, for servers and clients; it names the host of its peer_addr.",
            ],
        )
    },
    Key {
        example: "\"peer-key.pem\"",
        range: "a file, relative to the working directory; all of [peer_tls] or nothing",
        set: |c, v| text(v).map(|t| c.peer_tls.key_file = Some(PathBuf::from(t))),
        get: |c| path_of(c.peer_tls.key_file.as_deref()),
        ..key(
            "peer_tls.key_file",
            &["The private key of that certificate, in PEM."],
        )
    },
    Key {
        default: "\"50ms\"",
        range: "10ms to 10s, below half of raft.election_min",
        scope: Scope::Cluster,
        set: |c, v| span(v, 10, 10_000).map(|d| c.raft.heartbeat = d),
        get: |c| span_of(c.raft.heartbeat),
        ..key(
            "raft.heartbeat",
            &[
                "Pause between two heartbeats of the leader, and how long one may take: above the",
                "longest round trip between two nodes.",
            ],
        )
    },
    Key {
        default: "\"250ms\"",
        range: "50ms to 60s",
        scope: Scope::Cluster,
        set: |c, v| span(v, 50, 60_000).map(|d| c.raft.election_min = d),
        get: |c| span_of(c.raft.election_min),
        ..key(
            "raft.election_min",
            &["Shortest wait before a node stands again, when nobody has won an election."],
        )
    },
    Key {
        default: "\"400ms\"",
        range: "50ms to 60s, above raft.election_min",
        scope: Scope::Cluster,
        set: |c, v| span(v, 50, 60_000).map(|d| c.raft.election_max = d),
        get: |c| span_of(c.raft.election_max),
        ..key(
            "raft.election_max",
            &[
                "Longest such wait, and the silence after which a leader is replaced. One whose process has",
                "ended is replaced at once.",
            ],
        )
    },
    Key {
        default: "\"512MiB\"",
        range: "1MiB to 64GiB",
        set: |c, v| bytes(v, 1 << 20, 64 << 30).map(|n| c.snapshot.log_bytes = n),
        get: |c| size_of(c.snapshot.log_bytes),
        ..key(
            "snapshot.log_bytes",
            &["A snapshot is taken after this much log."],
        )
    },
    Key {
        default: "\"10m\"",
        range: "10s to 24h",
        set: |c, v| span(v, 10_000, 86_400_000).map(|d| c.snapshot.interval = d),
        get: |c| span_of(c.snapshot.interval),
        ..key(
            "snapshot.interval",
            &["Or after this time, if anything changed."],
        )
    },
    Key {
        default: "\"1GiB\"",
        range: "1MiB to 256GiB",
        set: |c, v| bytes(v, 1 << 20, 256 << 30).map(|n| c.snapshot.log_tail_bytes = n),
        get: |c| size_of(c.snapshot.log_tail_bytes),
        ..key(
            "snapshot.log_tail_bytes",
            &["Log kept behind the applied index, so that a node that was away needs no snapshot."],
        )
    },
    Key {
        default: "\"256MiB\"",
        range: "8MiB to 256GiB",
        set: |c, v| bytes(v, 8 << 20, 256 << 30).map(|n| c.store.cache_bytes = n),
        get: |c| size_of(c.store.cache_bytes),
        ..key(
            "store.cache_bytes",
            &["Block cache of the store, in memory."],
        )
    },
    Key {
        default: "\"64MiB\"",
        range: "4MiB to 4GiB",
        set: |c, v| bytes(v, 4 << 20, 4 << 30).map(|n| c.store.write_buffer_bytes = n),
        get: |c| size_of(c.store.write_buffer_bytes),
        ..key(
            "store.write_buffer_bytes",
            &["Unflushed writes held in memory. More means fewer flushes and a longer restart."],
        )
    },
    Key {
        default: "20000",
        range: "16 to 1,000,000",
        set: |c, v| count(v, 16, 1_000_000).map(|n| c.bounds.connections_max = n),
        get: |c| plain(c.bounds.connections_max),
        ..key(
            "bounds.connections_max",
            &[
                "Open API connections; for one more, the longest idle one is closed. Lowered at start,",
                "with a line in the log, when the process may not open that many files (ulimit -n).",
            ],
        )
    },
    Key {
        default: "16384",
        range: "1 to 1,000,000",
        set: |c, v| count(v, 1, 1_000_000).map(|n| c.bounds.waiting_claims_max = n),
        get: |c| plain(c.bounds.waiting_claims_max),
        ..key(
            "bounds.waiting_claims_max",
            &["Claims that wait for work at the leader; more are answered 429."],
        )
    },
    Key {
        default: "65536",
        range: "64 to 10,000,000",
        set: |c, v| count(v, 64, 10_000_000).map(|n| c.bounds.queued_commands_max = n),
        get: |c| plain(c.bounds.queued_commands_max),
        ..key(
            "bounds.queued_commands_max",
            &["Commands that wait for the log; more are answered 429."],
        )
    },
    Key {
        default: "true",
        range: "true, false",
        set: |c, v| boolean(v).map(|b| c.http_calls.enabled = b),
        get: |c| plain(c.http_calls.enabled),
        ..key(
            "http_calls.enabled",
            &[
                "Make HTTP calls (schedules with --post, --get or \"http\", and notices) from this node. Without it",
                "`punctual worker --http` has to.",
            ],
        )
    },
    Key {
        default: "64",
        range: "1 to 1,000",
        set: |c, v| count(v, 1, 1_000).map(|n| c.http_calls.slots = n),
        get: |c| plain(c.http_calls.slots),
        ..key(
            "http_calls.slots",
            &["Calls that this node makes at a time."],
        )
    },
    Key {
        default: "32",
        range: "1 to 1,000",
        set: |c, v| count(v, 1, 1_000).map(|n| c.http_calls.per_host = n),
        get: |c| plain(c.http_calls.per_host),
        ..key(
            "http_calls.per_host",
            &["How many of them one host may have, so that one that hangs leaves room for others."],
        )
    },
    Key {
        default: "[]",
        range: "hosts, such as [\"api.example.com\", \"*.example.org\"]",
        scope: Scope::Cluster,
        set: |c, v| host_patterns(v).map(|h| c.http_calls.allow = h),
        get: |c| list(&c.http_calls.allow),
        ..key(
            "http_calls.allow",
            &[
                "Where calls may go, for every tenant. Empty: any host for the tenant default, none for others.",
                "Link-local addresses and the metadata services of clouds are never called.",
            ],
        )
    },
    Key {
        default: "false",
        range: "true, false",
        scope: Scope::Cluster,
        set: |c, v| boolean(v).map(|b| c.http_calls.private_networks = b),
        get: |c| plain(c.http_calls.private_networks),
        ..key(
            "http_calls.private_networks",
            &[
                "Let calls reach this machine and private networks (10.0.0.0/8 and the like). Whoever may submit",
                "work then reaches what the nodes reach. With dev they always do.",
            ],
        )
    },
    Key {
        example: "\"secrets\"",
        range: "a directory, relative to the working directory; the same content on every node",
        set: |c, v| text(v).map(|t| c.http_calls.secrets = Some(PathBuf::from(t))),
        get: |c| path_of(c.http_calls.secrets.as_deref()),
        ..key(
            "http_calls.secrets",
            &[
                "Secrets that calls may name: each file is one, and its name is the secret's. Those of a tenant",
                "other than default are in a directory of its name. PUNCTUAL_SECRET_NAME in the environment does too.",
            ],
        )
    },
];
