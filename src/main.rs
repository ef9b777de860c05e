//! The `punctual` binary: everything is in the library.

/// For RocksDB too: it takes the place of `malloc`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    punctual::cli::main()
}
