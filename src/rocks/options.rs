//! Defines RocksDB's options for memory, the state database and its column families.
//!
//! Invariants:
//! 1. Disabling the write-ahead log requires atomic flushes. The Raft log replays unflushed writes, so all column
//!    families must recover to the same write.
//! 2. Compaction never merges, expires or filters rows, so its timing cannot make replicas differ.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    FlushOptions, LogLevel, LruCacheOptions, Options, ReadOptions, WriteBufferManager,
    WriteOptions,
};

use punctual_store::{Family, KeyRange};

const MIB: usize = 1 << 20;
/// A table file size at or below this indicates a tiny disk, of at most 1 GiB.
const TINY_FILE_BYTES: usize = 8 * MIB;
/// The target size of RocksDB's base level (the first level below level 0), as a number of table files.
pub(super) const BASE_LEVEL_FILES: u64 = 4;
/// Minimum size of a shard of the block cache. A shard must hold the largest block even after the cache has shrunk, or
/// every lookup near a large payload would read and decompress that payload again.
const SHARD_BYTES: usize = 8 * MIB;
/// Rows are written in key order, so each insert starts its search at the previous one. This option has no setter.
const INSERT_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.1";
/// Evicts the blocks of deleted files. They would otherwise fill the whole cache, however small the store is.
const UNCACHE: &str = "uncache_aggressiveness=300";
/// Every checkpoint copies the manifest. So replace it at 32 KiB, or at twice its initial size if that is more.
const SMALL_MANIFEST: &str = "max_manifest_file_size=32768;max_manifest_space_amp_pct=100";

/// The memory budgets that a process's RocksDB instances share, and each instance's limit on open files.
///
/// The block cache (data, indexes and filters) and the memtables have separate limits. Charging memtables to a small
/// cache would let a burst of writes evict every block.
#[derive(Clone)]
pub struct RocksResourceLimits {
    cache: Cache,
    memtables: WriteBufferManager,
    open_files: u16,
    file_bytes: usize,
    stalls_late: bool,
}

impl RocksResourceLimits {
    /// Default size of the block cache.
    pub const CACHE_BYTES: usize = 64 * MIB;
    /// Default memtable budget. The caller flushes at 64 MiB, and the rest is for memtables that are still being
    /// written out.
    pub const MEMTABLE_BYTES: usize = 128 * MIB;
    /// Default limit on an instance's open files. More would not help.
    pub const OPEN_FILES: u16 = 1_000;
    /// Default size of a table file, and of the memtable that becomes one: 64 MiB.
    pub const FILE_BYTES: usize = 64 * MIB;
    /// Maximum number of files that one compaction reads. It temporarily needs that much free space for its output.
    pub const COMPACTION_FILES: usize = 25;

    /// Creates the memory budgets. `cache_bytes` is a hard limit, except for blocks in use. `memtable_bytes` is a soft
    /// limit that triggers flushes. It never stalls writers, because a scan that holds an old memtable while waiting
    /// for the writer would deadlock.
    #[must_use]
    pub fn new(cache_bytes: usize, memtable_bytes: usize) -> Self {
        let mut cache = LruCacheOptions::default();
        cache.set_capacity(cache_bytes);
        cache.set_num_shard_bits(
            (cache_bytes / SHARD_BYTES)
                .clamp(1, 64)
                .ilog2()
                .cast_signed(),
        );
        Self {
            cache: Cache::new_lru_cache_opts(&cache),
            memtables: WriteBufferManager::new_write_buffer_manager(memtable_bytes, false),
            open_files: Self::OPEN_FILES,
            file_bytes: Self::FILE_BYTES,
            stalls_late: false,
        }
    }

    /// Sets an instance's limit on open files. Below about forty, reads slow down because files must be reopened.
    #[must_use]
    pub fn with_open_files(mut self, open_files: u16) -> Self {
        self.open_files = open_files;
        self
    }

    /// Sets the size of table files. The size of flushes and compactions is proportional to it.
    #[must_use]
    pub const fn with_file_bytes(mut self, file_bytes: usize) -> Self {
        self.file_bytes = file_bytes;
        self
    }

    /// Makes RocksDB stall writes only at a long [`crate::RocksStore::compaction_backlog`]. A stall stops every tenant,
    /// so a caller that holds large writes back by itself should get the chance to.
    #[must_use]
    pub const fn with_late_stalls(mut self, stalls_late: bool) -> Self {
        self.stalls_late = stalls_late;
        self
    }

    pub(super) const fn file_bytes(&self) -> u64 {
        self.file_bytes as u64
    }

    /// The numbers of new files at which RocksDB slows writes down, and stops them. The lower ones are its defaults.
    pub(super) const fn stall_files(&self) -> [u8; 2] {
        if self.stalls_late { [64, 96] } else { [20, 36] }
    }

    /// The shared block cache.
    #[must_use]
    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    /// Returns the block cache's used bytes, and how many of those are pinned.
    #[must_use]
    pub fn cache_usage(&self) -> (usize, usize) {
        (self.cache.get_usage(), self.cache.get_pinned_usage())
    }

    /// Bytes held by memtables, those being written out included.
    #[must_use]
    pub fn memtable_usage(&self) -> usize {
        self.memtables.get_usage()
    }
}

impl Default for RocksResourceLimits {
    fn default() -> Self {
        Self::new(Self::CACHE_BYTES, Self::MEMTABLE_BYTES)
    }
}

/// Options of a whole instance.
pub(super) fn instance(memory: &RocksResourceLimits) -> Options {
    let mut options = Options::default()
        .get_options_from_string(SMALL_MANIFEST)
        .unwrap_or_default();
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_write_buffer_manager(&memory.memtables);
    options.set_max_background_jobs(2);
    // There is only one writer, so support for concurrent writes would be pure overhead.
    options.set_allow_concurrent_memtable_write(false);
    options.set_max_open_files(memory.open_files.into());
    options.set_bytes_per_sync(MIB as u64);
    // When a scan ends, let a background thread delete the obsolete files that it held.
    options.set_avoid_unnecessary_blocking_io(true);
    limit_info_log(&mut options);
    options
}

/// Keeps RocksDB's own `LOG` files small.
pub(super) fn limit_info_log(options: &mut Options) {
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(4 * MIB);
    options.set_keep_log_file_num(2);
}

/// The descriptors of all column families, with their options.
pub(super) fn families(memory: &RocksResourceLimits) -> Vec<ColumnFamilyDescriptor> {
    let families = Family::ALL.into_iter();
    families
        .map(|family| ColumnFamilyDescriptor::new(family.name(), of_family(family, memory)))
        .collect()
}

/// A column family's access pattern, which decides its filters, compression and compaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AccessPattern {
    /// Singletons and counters: small, always in memory.
    Tiny,
    /// Point lookups, often for keys that do not exist.
    Lookup,
    /// Mostly cold data, read by range or by keys that nearly always exist.
    Archive,
    /// Rows are inserted, scanned in key order and deleted, but never looked up by key.
    Queue,
}

const fn access_pattern(family: Family) -> AccessPattern {
    match family {
        Family::Meta => AccessPattern::Tiny,
        Family::Live | Family::Keys => AccessPattern::Lookup,
        Family::Body | Family::History => AccessPattern::Archive,
        Family::Queues | Family::DueMinute | Family::DueHour | Family::DueDay | Family::DueFar => {
            AccessPattern::Queue
        }
    }
}

/// Sizes memtables, files, levels and compactions in RocksDB's default proportions.
pub(super) fn size_files(options: &mut Options, file_bytes: usize) {
    options.set_write_buffer_size(file_bytes);
    options.set_target_file_size_base(file_bytes as u64);
    options.set_max_bytes_for_level_base(BASE_LEVEL_FILES * file_bytes as u64);
    options.set_max_compaction_bytes((RocksResourceLimits::COMPACTION_FILES * file_bytes) as u64);
}

fn of_family(family: Family, memory: &RocksResourceLimits) -> Options {
    let kind = access_pattern(family);
    let mut options = Options::default()
        .get_options_from_string(format!("{INSERT_HINT};{UNCACHE}"))
        .unwrap_or_default();
    size_files(&mut options, memory.file_bytes);
    options.set_max_write_buffer_number(3);
    let [slowdown, stop] = memory.stall_files();
    options.set_level_zero_slowdown_writes_trigger(slowdown.into());
    options.set_level_zero_stop_writes_trigger(stop.into());
    // Keep arena blocks small, because each of the ten column families allocates one on its first write.
    options.set_arena_block_size(256 * 1024);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_compression_type(DBCompressionType::Lz4);
    // Compaction rewrites the last level often, so use a fast level of Zstandard.
    options.set_bottommost_compression_options(-14, 1, 0, 0, true);
    match kind {
        AccessPattern::Tiny => {}
        AccessPattern::Lookup => {
            options.set_bottommost_compression_type(DBCompressionType::Zstd);
            // Every insert first checks that its key is absent. A bloom filter of half a MiB avoids searching the
            // memtable for it.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(1.0 / 128.0);
        }
        AccessPattern::Archive => {
            // A different compression for the last level forces files to be rewritten. A tiny disk has no space for
            // that copy.
            if memory.file_bytes > TINY_FILE_BYTES {
                options.set_bottommost_compression_type(DBCompressionType::Zstd);
            }
            // Lookups nearly always succeed here, so a bloom filter on the last level would be wasted.
            options.set_optimize_filters_for_hits(true);
            // A tombstone is tiny compared with the payload that it deletes, so level sizes hide how much compaction
            // would free. On a small disk, compact files with many tombstones early.
            if memory.file_bytes < RocksResourceLimits::FILE_BYTES {
                options.add_compact_on_deletion_collector_factory(128, 64, 0.25);
            }
        }
        // Compact files that are half tombstones early. Scans start after the deleted rows, but the tombstones and
        // their deleted keys use space.
        AccessPattern::Queue => {
            options.add_compact_on_deletion_collector_factory(4_096, 2_048, 0.5)
        }
    }
    options.set_block_based_table_factory(&table(kind, memory));
    options
}

/// Table options. Data, indexes and filters all use the block cache, so memory does not grow with the data. Indexes and
/// filters are partitioned, so a lookup loads only a few KiB of them.
fn table(kind: AccessPattern, memory: &RocksResourceLimits) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&memory.cache);
    table.set_block_size(16 * 1024);
    table.set_format_version(6);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    if matches!(kind, AccessPattern::Lookup | AccessPattern::Archive) {
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(true);
        table.set_partition_filters(true);
        table.set_optimize_filters_for_memory(true);
    }
    table
}

/// Writes bypass RocksDB's write-ahead log, because the Raft log serves as one.
pub(super) fn write() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Flushes wait for the disk.
pub(super) fn flush() -> FlushOptions {
    let mut options = FlushOptions::default();
    options.set_wait(true);
    options
}

/// Reads check every block's checksum.
pub(super) fn read() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options
}

/// Read options for scanning `range`. Iterator bounds stop the scan from visiting tombstones outside it.
pub(super) fn scan(range: &KeyRange) -> ReadOptions {
    let mut options = read();
    options.set_total_order_seek(true);
    options.set_iterate_lower_bound(range.from.as_slice());
    if let Some(to) = &range.to {
        options.set_iterate_upper_bound(to.as_slice());
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocksdb_accepts_the_options_without_setters() {
        assert!(
            Options::default()
                .get_options_from_string(format!("{INSERT_HINT};{UNCACHE};{SMALL_MANIFEST}"))
                .is_ok()
        );
    }
}
