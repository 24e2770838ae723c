//! Makes cargo compile this crate again when @napi-rs/cli needs its type declarations. Without this script, the
//! declarations of a cached build would lack the crate's exports.

fn main() {
    #[cfg(feature = "node")]
    napi_build::setup();
}
