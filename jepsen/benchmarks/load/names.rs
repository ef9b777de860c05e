//! Maps the benchmarks' short aliases to their names.

/// Each alias, with the name that it stands for. Results start with the alias, because programs select them by it.
const ALIASES: [(&str, &str); 19] = [
    ("w1", "throughput"),
    ("w2", "throughput"),
    ("w3", "burst"),
    ("w4", "steady-load"),
    ("w5", "idle-schedules"),
    ("w6", "every-minute"),
    ("w7", "failover"),
    ("w8", "rolling-restart"),
    ("w9", "snapshot"),
    ("w10", "bulk-cancel"),
    ("w11", "console"),
    ("w12", "every-second"),
    ("w13", "tenant-burst"),
    ("w14", "lease-renewals"),
    ("w15", "data-growth"),
    ("w16", "disruptions"),
    ("w17", "sustained-load"),
    ("mission", "top-of-hour"),
    ("hot", "hot-tenant"),
];

/// Returns the benchmark's name for an alias. Any other text is returned unchanged.
#[must_use]
pub fn resolve(text: &str) -> &str {
    let found = ALIASES.iter().find(|(alias, _)| *alias == text);
    found.map_or(text, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alias_selects_a_benchmark_that_the_readme_lists() {
        let (readme, program) = (include_str!("../README.md"), include_str!("../main.rs"));
        let numbered = (1..=17).map(|number| format!("w{number}"));
        for alias in numbered.chain(["mission", "hot"].map(String::from)) {
            let name = resolve(&alias);
            assert!(program.contains(&format!("\"{name}\" =>")), "{alias}");
            let row = format!("| `{name}` | ");
            let row = readme.lines().find(|line| line.starts_with(&row));
            assert!(row.is_some_and(|row| row.contains(&format!("`{alias}`"))));
        }
    }
}
