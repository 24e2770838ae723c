//! The functions of PhxQueue's addon that are not the log: checking Add requests, accepting TCP connections, computing
//! checksums and tuning the allocator.
//!
//! The crate `phxqueue-wal` links this one into the addon. Each `#[napi]` function here registers itself when Node.js
//! loads the addon, so JavaScript sees one module.
#![deny(unsafe_code)]
