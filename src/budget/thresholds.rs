//! The sizes, in bytes, up to which the budget treats something as small. Small things keep working when memory is short.

/// A job's progress up to this size is always stored.
pub const SMALL_PROGRESS: usize = 256;
/// A plan keeps the spec of an unchanged resource in memory up to this size, and only the labels of a larger one.
pub const SMALL_SPEC: usize = 512;
/// The largest addition to the definitions that may use the operators' reserve.
pub const SMALL_DEFINITION: usize = 1_024;
/// A stored row up to this size costs nothing extra. Larger ones have many labels, long errors or a large payload.
pub const SMALL_ROW: usize = punctual_state::cost::rows::UNIT_BYTES;
/// A request or response up to this size is covered by the memory of its connection. Job output up to this size has
/// priority over bulk output.
pub const SMALL_MESSAGE: usize = 4 * 1024;
/// A longer body from a token that is limited to some tenants is parsed on one of their threads.
pub const SMALL_TENANT_BODY: usize = 8 * 1024;
/// A tenant may use this much for leases, for definitions, and as the payload of one HTTP job, whatever others use.
pub const GUARANTEED_BYTES: usize = 16 * 1024;
/// The stored size of a page of the change feed under a memory limit. All consumers may read such a page at once.
pub const SMALL_PAGE: usize = 32 * 1024;
/// A longer body waits for buffer space, compaction and a thread. A claim with a longer body does not wait for jobs.
pub const SMALL_BODY: usize = 64 * 1024;
/// Amounts up to this size may use a pool's lane for small amounts.
pub const SMALL_AMOUNT: usize = 128 * 1024;
/// The response to a claim with more payload than this waits for a thread to encode it.
pub const SMALL_PAYLOADS: usize = 512 * 1024;
/// A request that needs more memory also waits until the process really has room for it.
pub const SMALL_REQUEST: usize = 1 << 20;
