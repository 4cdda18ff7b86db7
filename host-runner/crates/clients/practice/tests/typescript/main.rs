//! Generates the practice page's TypeScript bindings and checks that the committed file is up to date.

#![expect(clippy::expect_used, reason = "helpers of tests")]

mod bindings;

use std::path::Path;

use practice::request::{Request, RequestError, RequestResults};
use ts_rs::TypeVisitor;

use crate::bindings::{DeclarationCollector, assert_up_to_date};

const HEADER: &str = "// Generated from Rust: host-runner/crates/clients/practice and host-runner/crates/shared/planner. Do not edit.\n\
    // To regenerate: make generate\n";

#[test]
fn committed_typescript_matches_rust_types() {
    let mut declarations = DeclarationCollector::default();
    declarations.visit::<Request>();
    declarations.visit::<RequestResults>();
    declarations.visit::<RequestError>();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../ui/src/api/generated/practice.ts");
    assert_up_to_date(&path, &declarations.render(HEADER, &[]));
}
