//! Builds a TypeScript file from Rust types and compares it with the committed one. The desktop app's tests
//! include this module too.

use std::any::TypeId;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use ts_rs::{Config, TS, TypeVisitor};

/// Set this environment variable to `1` to regenerate the file.
const UPDATE_ENV_VAR: &str = "UPDATE_GENERATED";

/// Collects TypeScript declarations, sorted by name so that the output is deterministic.
#[derive(Default)]
pub struct DeclarationCollector {
    visited: HashSet<TypeId>,
    by_name: BTreeMap<String, String>,
}

impl DeclarationCollector {
    /// Returns the file's text: `header`, the collected types, then `constants`.
    pub fn render(&self, header: &str, constants: &[String]) -> String {
        let declarations = self.by_name.values().chain(constants);
        declarations.fold(header.to_owned(), |file, declaration| file + "\n" + declaration)
    }
}

impl TypeVisitor for DeclarationCollector {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        if !self.visited.insert(TypeId::of::<T>()) {
            return;
        }
        // Declare only types that would get their own file. Wrappers such as `Vec` and `Option` are inlined.
        if T::output_path().is_some() {
            let config = Config::new();
            let text = format!("{}export {}\n", T::docs().unwrap_or_default(), T::decl(&config));
            let previous = self.by_name.insert(T::ident(&config), text);
            assert_eq!(previous, None, "two types are named {}", T::ident(&config));
        }
        T::visit_dependencies(self);
        T::visit_generics(self);
    }
}

/// Fails unless the file at `path` contains `expected`. Writes the file first if the environment asks for it.
pub fn assert_up_to_date(path: &Path, expected: &str) {
    if std::env::var(UPDATE_ENV_VAR).is_ok_and(|value| value == "1") {
        std::fs::create_dir_all(path.parent().expect("path has a parent")).expect("create output directory");
        std::fs::write(path, expected).expect("write bindings");
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == expected,
        "{} is out of date; run `make generate`",
        path.display()
    );
}
