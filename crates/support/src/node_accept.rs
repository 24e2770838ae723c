//! Accepts TCP connections for the gateway. Node.js accepts only one in each turn of its event loop.

use std::mem::ManuallyDrop;
use std::net::{TcpListener, TcpStream};
use std::os::fd::{FromRawFd, IntoRawFd};

use napi::bindgen_prelude::*;
use napi_derive::napi;

/// Accepts a connection of a non-blocking listener, and returns its non-blocking descriptor, which the caller must
/// close. Returns null if none waits, and after an error, which the listener's own next attempt then reports.
#[napi]
pub fn accept_connection(listener: i32) -> Option<i32> {
    if listener < 0 {
        return None;
    }
    // SAFETY: the caller keeps the descriptor open during this call, and `ManuallyDrop` never closes it.
    let listener = ManuallyDrop::new(unsafe { TcpListener::from_raw_fd(listener) });
    let (stream, _) = listener.accept().ok()?;
    stream.set_nonblocking(true).ok()?;
    Some(stream.into_raw_fd())
}

/// Copies the bytes that have arrived on a connection from `acceptConnection`, without consuming them. Returns their
/// number, which is 0 if there are none or the connection has failed.
#[napi]
pub fn peek_connection(connection: i32, mut into: BufferSlice) -> u32 {
    if connection < 0 {
        return 0;
    }
    // SAFETY: as above.
    let stream = ManuallyDrop::new(unsafe { TcpStream::from_raw_fd(connection) });
    stream.peek(&mut into).map_or(0, |bytes| bytes as u32)
}
