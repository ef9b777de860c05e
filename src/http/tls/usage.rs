//! Finds the usual mistakes in a hand-made certificate. They are only warnings, because some clients accept them.

/// Why the CLI and workers would reject a DER-encoded server certificate, and how to fix it.
pub(super) fn mistake(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let usage = parsed.extended_key_usage().ok().flatten();
    let mistakes = [
        (
            parsed.is_ca(),
            "is marked as a certificate authority",
            "basicConstraints=critical,CA:FALSE",
        ),
        (
            matches!(parsed.subject_alternative_name(), Ok(None)),
            "has no subject alternative name",
            "subjectAltName=DNS:NAME",
        ),
        (
            usage.is_some_and(|it| !it.value.server_auth),
            "is not meant for servers",
            "extendedKeyUsage=serverAuth",
        ),
    ];
    let (causes, fixes): (Vec<_>, Vec<_>) = mistakes
        .into_iter()
        .filter_map(|(is_made, cause, fix)| is_made.then_some((cause, fix)))
        .unzip();
    (!causes.is_empty()).then(|| {
        format!(
            "{}, so the CLI and workers will reject it; create it again with the openssl options -addext {}",
            causes.join(" and "),
            fixes.join(" -addext ")
        )
    })
}
