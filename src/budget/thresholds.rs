//! The sizes, in bytes, up to which the budget treats something as small. Small things keep working when memory is short.

/// A job's progress up to this size is always stored.
pub const SMALL_PROGRESS: usize = 256;
/// The largest addition to the definitions that may use the operators' reserve.
pub const SMALL_DEFINITION: usize = 1_024;
/// A stored row up to this size costs nothing extra. Larger ones have many labels, long errors or a large payload.
pub const SMALL_ROW: usize = punctual_state::cost::rows::UNIT_BYTES;
/// A request or response up to this size is covered by the memory of its connection.
pub const SMALL_MESSAGE: usize = 4 * 1024;
/// A tenant may use this much for leases, for definitions, and as the payload of one HTTP job, whatever others use.
pub const GUARANTEED_BYTES: usize = 16 * 1024;
/// A longer body waits for buffer space and for compaction. A claim with a longer body does not wait for jobs.
pub const SMALL_BODY: usize = 64 * 1024;
/// Amounts up to this size may use a pool's lane for small amounts.
pub const SMALL_AMOUNT: usize = 128 * 1024;
/// A request that needs more memory also waits until the process really has room for it.
pub const SMALL_REQUEST: usize = 1 << 20;
