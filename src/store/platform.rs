//! Rejects a build for macOS whose syncs would not be durable.
//!
//! There, `fsync` leaves the data in the drive's cache, and only `F_FULLFSYNC` flushes it. Rust's standard library always uses
//! that, but RocksDB does only if it is compiled with `HAVE_FULLFSYNC`. `.cargo/config.toml` passes the flag, and
//! `cargo install --git` ignores that file. In `punctual-rocks`, this check would fail only after RocksDB's long build.
#![cfg(target_os = "macos")]

const TARGET_FLAGS: Option<&str> = if cfg!(target_arch = "aarch64") {
    option_env!("CXXFLAGS_aarch64_apple_darwin")
} else {
    option_env!("CXXFLAGS_x86_64_apple_darwin")
};

const _: () = assert!(
    has_full_sync(TARGET_FLAGS) || has_full_sync(option_env!("CXXFLAGS")),
    "on macOS, RocksDB needs a flag to keep its data in a power cut; run this command again with CXXFLAGS=-DHAVE_FULLFSYNC"
);

/// `str::contains` is not available at compile time.
const fn has_full_sync(flags: Option<&str>) -> bool {
    let Some(flags) = flags else { return false };
    let mut rest = flags.as_bytes();
    while let [_, tail @ ..] = rest {
        if matches!(rest.first_chunk::<16>(), Some(b"-DHAVE_FULLFSYNC")) {
            return true;
        }
        rest = tail;
    }
    false
}
