//! The exports of the WebAssembly module. The page calls [`reserve_request`], writes a JSON request there, calls
//! [`handle_request`], and reads the JSON response at [`response_address`].
//!
//! Three functions over one buffer need neither generated glue code nor raw pointer access on this side.

#![cfg_attr(
    target_arch = "wasm32",
    expect(
        unsafe_code,
        reason = "unmangled names are sound: the module links no other symbol with these names"
    )
)]

use std::cell::RefCell;

use crate::request::Engine;

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::default();
    /// Holds the request, and then the response.
    static BUFFER: RefCell<Vec<u8>> = RefCell::default();
}

/// Returns the address of a buffer for a request of `length` bytes.
#[cfg_attr(target_arch = "wasm32", unsafe(no_mangle))]
pub extern "C" fn reserve_request(length: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(length, 0);
        buffer.as_mut_ptr()
    })
}

/// Handles the request in the buffer, and returns the length of the response.
#[cfg_attr(target_arch = "wasm32", unsafe(no_mangle))]
pub extern "C" fn handle_request() -> usize {
    let request = BUFFER.take();
    let response = ENGINE.with_borrow_mut(|engine| engine.handle_json(&String::from_utf8_lossy(&request)));
    let length = response.len();
    BUFFER.set(response.into_bytes());
    length
}

/// Returns the address of the response, which is valid until the next request.
#[cfg_attr(target_arch = "wasm32", unsafe(no_mangle))]
pub extern "C" fn response_address() -> *const u8 {
    BUFFER.with_borrow(Vec::as_ptr)
}

#[cfg(target_arch = "wasm32")]
getrandom::register_custom_getrandom!(refuse_entropy);

#[cfg(target_arch = "wasm32")]
fn refuse_entropy(_: &mut [u8]) -> Result<(), getrandom::Error> {
    Err(getrandom::Error::UNSUPPORTED)
}
