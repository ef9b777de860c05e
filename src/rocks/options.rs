//! How RocksDB is set up: memory, instance, families.
//!
//! Purpose: the one place with engine options, and the reason for each that is not obvious.
//! Callers: `store::rocks`; whoever opens the Raft log may take its block cache from the same
//! [`RocksMemory`].
//! Invariants: no write-ahead log and atomic flush always go together (the Raft log replays what
//! was not flushed, and all families must come back at the same write); nothing is merged, expired
//! or filtered by compaction, so that replicas do not differ in time.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    FlushOptions, LogLevel, Options, ReadOptions, WriteBufferManager, WriteOptions,
};

use punctual_store::{Family, KeyRange};

const MIB: usize = 1 << 20;
/// Table files up to this size mean a disk of at most 1 GiB.
const TINY_FILE_BYTES: usize = 8 * MIB;

/// Memory shared by everything that one process opens in RocksDB, and the files that one instance may keep open.
///
/// Two caps, not one: blocks (data, indexes and filters) stay within the cache, memtables within
/// their own budget. Charging memtables to a small cache would let a burst of writes evict every
/// block.
#[derive(Clone)]
pub struct RocksMemory {
    cache: Cache,
    memtables: WriteBufferManager,
    open_files: u16,
    file_bytes: usize,
}

impl RocksMemory {
    /// Default for blocks: 64 MiB.
    pub const CACHE_BYTES: usize = 64 * MIB;
    /// Default for memtables: 128 MiB. The caller flushes at 64 MiB already; the rest is for the
    /// memtables that are being written out meanwhile.
    pub const MEMTABLE_BYTES: usize = 128 * MIB;
    /// Default for open files of an instance; more bring nothing.
    pub const OPEN_FILES: u16 = 1_000;
    /// Default size of a table file, and of the memtable that becomes one: 64 MiB.
    pub const FILE_BYTES: usize = 64 * MIB;
    /// Most files that one compaction reads. Its output needs that much free space until it ends.
    pub const COMPACTION_FILES: usize = 25;

    /// `cache_bytes` for blocks (a hard cap but for blocks in use), `memtable_bytes` for memtables
    /// (a soft one: near it a flush starts, and writers are never stopped for it, since a scan that
    /// holds an old memtable while it waits for the writer would then wait for ever).
    #[must_use]
    pub fn new(cache_bytes: usize, memtable_bytes: usize) -> Self {
        Self {
            cache: Cache::new_lru_cache(cache_bytes),
            memtables: WriteBufferManager::new_write_buffer_manager(memtable_bytes, false),
            open_files: Self::OPEN_FILES,
            file_bytes: Self::FILE_BYTES,
        }
    }

    /// The same with at most `open_files` open in an instance; others are opened again when they are read. Below
    /// some forty, reads wait for that.
    #[must_use]
    pub fn with_open_files(mut self, open_files: u16) -> Self {
        self.open_files = open_files;
        self
    }

    /// The same with table files of `file_bytes`. Flushes and compactions write in proportion to it.
    #[must_use]
    pub const fn with_file_bytes(mut self, file_bytes: usize) -> Self {
        self.file_bytes = file_bytes;
        self
    }

    /// The block cache, to share.
    #[must_use]
    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    /// Bytes of blocks held, and of those the bytes in use right now.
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

impl Default for RocksMemory {
    fn default() -> Self {
        Self::new(Self::CACHE_BYTES, Self::MEMTABLE_BYTES)
    }
}

/// Options of a whole instance.
pub(super) fn instance(memory: &RocksMemory) -> Options {
    let mut options = Options::default();
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_write_buffer_manager(&memory.memtables);
    options.set_max_background_jobs(2);
    // One writer: the machinery for many costs more than it gives.
    options.set_allow_concurrent_memtable_write(false);
    options.set_max_open_files(memory.open_files.into());
    options.set_bytes_per_sync(MIB as u64);
    // Files of a dropped scan are deleted by a background thread, not by the reader.
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_max_manifest_file_size(16 * MIB);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(4 * MIB);
    options.set_keep_log_file_num(2);
    options
}

/// Every family of an instance with its options.
pub(super) fn families(memory: &RocksMemory) -> Vec<ColumnFamilyDescriptor> {
    let families = Family::ALL.into_iter();
    families
        .map(|family| ColumnFamilyDescriptor::new(family.name(), of_family(family, memory)))
        .collect()
}

/// How a family is used, which decides its filters, compression and compaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Singletons and counters: small, always in memory.
    Tiny,
    /// Read by whole key, often one that is absent.
    Lookup,
    /// Read by whole key that nearly always exists, or by range; mostly cold.
    Archive,
    /// Inserted, scanned from a watermark, deleted; never looked up by key.
    Queue,
}

const fn use_of(family: Family) -> Use {
    match family {
        Family::Meta => Use::Tiny,
        Family::Live | Family::Keys => Use::Lookup,
        Family::Body | Family::History => Use::Archive,
        Family::Lines | Family::DueMinute | Family::DueHour | Family::DueDay | Family::DueFar => {
            Use::Queue
        }
    }
}

/// Sizes memtables, files, levels and compactions in RocksDB's default proportions.
pub(super) fn size_files(options: &mut Options, file_bytes: usize) {
    options.set_write_buffer_size(file_bytes);
    options.set_target_file_size_base(file_bytes as u64);
    options.set_max_bytes_for_level_base(4 * file_bytes as u64);
    options.set_max_compaction_bytes((RocksMemory::COMPACTION_FILES * file_bytes) as u64);
}

fn of_family(family: Family, memory: &RocksMemory) -> Options {
    let kind = use_of(family);
    let mut options = Options::default();
    size_files(&mut options, memory.file_bytes);
    options.set_max_write_buffer_number(3);
    // Ten families hold a block each as soon as they are written to.
    options.set_arena_block_size(256 * 1024);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_compression_type(DBCompressionType::Lz4);
    match kind {
        Use::Tiny => {}
        Use::Lookup => {
            options.set_bottommost_compression_type(DBCompressionType::Zstd);
            // Whatever is created is looked for first: half a MiB of filter spares that a walk through the memtable.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(1.0 / 128.0);
        }
        Use::Archive => {
            // With one compression, files move down without being rewritten. A tiny disk has no space for the second copy.
            if memory.file_bytes > TINY_FILE_BYTES {
                options.set_bottommost_compression_type(DBCompressionType::Zstd);
            }
            // Its keys are found nearly always: a filter of the last level would be pure cost.
            options.set_optimize_filters_for_hits(true);
            // A delete is tiny and the payload behind it is not, so the size of a level does not show how much a compaction
            // would free. A small disk cannot wait for that space.
            if memory.file_bytes < RocksMemory::FILE_BYTES {
                options.add_compact_on_deletion_collector_factory(128, 64, 0.25);
            }
        }
        // A file in which half of the entries are deletes is compacted soon: scans that start at a
        // watermark do not walk them, but they hold space and the keys that they delete.
        Use::Queue => options.add_compact_on_deletion_collector_factory(4_096, 2_048, 0.5),
    }
    options.set_block_based_table_factory(&table(kind, memory));
    options
}

/// Blocks, index and filters. Everything goes through the cache, so that memory does not grow with
/// the data; indexes and filters are cut into partitions, so that a lookup loads a few KiB of them.
fn table(kind: Use, memory: &RocksMemory) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&memory.cache);
    table.set_block_size(16 * 1024);
    table.set_format_version(6);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    if matches!(kind, Use::Lookup | Use::Archive) {
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(true);
        table.set_partition_filters(true);
        table.set_optimize_filters_for_memory(true);
    }
    table
}

/// Writes bypass the write-ahead log: the Raft log is it.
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

/// A scan of `range`: bounded on both sides where the range is, so that it never walks deletes
/// beyond.
pub(super) fn scan(range: &KeyRange) -> ReadOptions {
    let mut options = read();
    options.set_total_order_seek(true);
    options.set_iterate_lower_bound(range.from.as_slice());
    if let Some(to) = &range.to {
        options.set_iterate_upper_bound(to.as_slice());
    }
    options
}
