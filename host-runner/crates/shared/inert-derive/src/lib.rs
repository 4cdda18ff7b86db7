//! Stands in for `ts_rs` in a build without the feature `typescript`.
//!
//! Only the tests that generate the UI's types use what `#[derive(TS)]` expands to, and that is half of the code of
//! `api-types`. Swapping the macro spares some 800 types and their fields a `cfg_attr` each.

use proc_macro::TokenStream;

/// Accepts the attributes of `ts_rs::TS`, and generates nothing.
#[proc_macro_derive(TS, attributes(ts))]
pub fn derive_nothing(_item: TokenStream) -> TokenStream {
    TokenStream::new()
}
