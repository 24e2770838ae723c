//! The functions of PhxQueue's addon that are not the log: checking Add requests, accepting TCP connections, computing
//! checksums and tuning the allocator.
//!
//! The crate `phxqueue-wal` links this one into the addon. Each `#[napi]` function here registers itself when Node.js
//! loads the addon, so JavaScript sees one module.
#![deny(unsafe_code)]

pub mod add_request;

#[cfg(feature = "node")]
#[allow(unsafe_code)]
#[cfg_attr(test, allow(dead_code))]
mod node_accept;
#[cfg(feature = "node")]
#[allow(unsafe_code)]
#[cfg_attr(test, allow(dead_code))]
mod node_add;
#[cfg(feature = "node")]
#[cfg_attr(test, allow(dead_code))]
mod node_checksum;
#[cfg(feature = "node")]
#[allow(unsafe_code)]
#[cfg_attr(test, allow(dead_code))]
mod node_memory;

/// Makes glibc's allocator return large blocks to the system as soon as they are freed. With another allocator, it does
/// nothing. The addon calls it when it opens a log.
///
/// That call also keeps this crate's exports in the addon, because Rust links only the crates that the code names.
#[cfg(feature = "node")]
pub fn give_large_blocks_back() {
    node_memory::give_large_blocks_back();
}
