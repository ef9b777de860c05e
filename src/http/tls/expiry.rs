//! Reads the expiry time of a certificate. It validates nothing: rustls does that.

use punctual_api::certificates::Validity;
use punctual_base::time::Timestamp;

/// When a DER-encoded certificate is valid.
pub(super) fn validity(certificate: &[u8]) -> Option<Validity> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let at = |seconds: i64| seconds.checked_mul(1_000).map(Timestamp::from_millis);
    Some(Validity {
        starts_at: at(parsed.validity().not_before.timestamp())?,
        ends_at: at(parsed.validity().not_after.timestamp())?,
    })
}

/// The last moment at which a DER-encoded certificate is valid.
pub(super) fn ends_at(certificate: &[u8]) -> Option<Timestamp> {
    validity(certificate).map(|it| it.ends_at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_wire::Instant;

    #[test]
    fn both_forms_of_time_are_read() {
        for (year, wanted) in [
            (2031, "2031-02-03T00:00:00Z"),
            (2049, "2049-02-03T00:00:00Z"),
            (2050, "2050-02-03T00:00:00Z"),
        ] {
            let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 2, 3);
            let key = rcgen::KeyPair::generate().unwrap();
            let made = params.self_signed(&key).unwrap();
            let Instant(wanted) = wanted.parse().unwrap();
            assert_eq!(ends_at(made.der()), Some(wanted));
            for end in 0..made.der().len() {
                // A truncated certificate must not cause a panic.
                let _ = ends_at(&made.der()[..end]);
            }
        }
    }
}
