//! Enforces the order of the agent's domains, and that no folder of the product has an import cycle.
//!
//! The checker reads `crate::` and `super::` paths from the source text, and relies on rustfmt's layout. It
//! ignores comments, test-only code and fuzzing code. Only imports between siblings
//! count: a module may use its parent's items, including those that the parent re-exports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

/// The directories that hold the product's crates, at any depth.
const PRODUCT_DIRS: [&str; 2] = ["host-runner", "src-tauri"];

/// The agent's crates that hold several domains, with their top-level modules. Each may import only those before it.
/// The compiler enforces the order between crates.
const DOMAINS: [(&str, &[&str]); 5] = [
    (
        "host-runner/crates/agent/host-runner-base",
        &["sys", "state", "storage", "images", "network"],
    ),
    (
        "host-runner/crates/agent/host-runner-compute",
        &["hypervisor", "host", "compute", "vm_import"],
    ),
    (
        "host-runner/crates/agent/host-runner-cluster",
        &[
            "cluster",
            "users",
            "replication",
            "ha",
            "scheduler",
            "updates",
            "ups",
            "services",
            "notifications",
        ],
    ),
    (
        "host-runner/crates/agent/host-runner-features",
        &[
            "firewall_authors",
            "apps",
            "certificates",
            "web_console",
            "names",
            "power",
            "host_interfaces",
            "labs",
            "operations",
            "protection",
            "replacement",
            "self_test",
            "monitoring",
        ],
    ),
    ("host-runner", &["server", "agent", "cli"]),
];

/// The source text of a crate's modules, by module path. The crate root has an empty path.
type Sources = BTreeMap<Vec<String>, String>;

/// For each child of one module, the siblings that it imports, each with one import as evidence.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn agent_domains_import_only_earlier_domains() {
    for (dir, domains) in DOMAINS {
        let graph = sibling_graph(&read_crate(&repository().join(dir)), &[]);
        let found: BTreeSet<&str> = graph.keys().map(String::as_str).collect();
        assert_eq!(found, domains.iter().copied().collect(), "update DOMAINS");
        assert!(
            graph.values().any(|imports| !imports.is_empty()),
            "the checker found no import in {dir}"
        );
        let violations = order_violations(&graph, domains);
        assert!(
            violations.is_empty(),
            "a domain may import only earlier domains:\n{}",
            violations.join("\n")
        );
    }
}

#[test]
fn no_folder_contains_a_cycle() {
    let crates: Vec<PathBuf> = PRODUCT_DIRS
        .iter()
        .flat_map(|dir| find_crates(&repository().join(dir)))
        .collect();
    for (dir, _) in DOMAINS {
        assert!(
            crates.contains(&repository().join(dir)),
            "the checker missed {dir}"
        );
    }

    let mut reports = Vec::new();
    for dir in &crates {
        for cycle in find_cycles(&read_crate(dir)) {
            reports.push(format!("{}:\n  {}", dir.display(), cycle.join("\n  ")));
        }
    }
    assert!(
        reports.is_empty(),
        "import cycles:\n{}\nmove each shared item to a module that both sides can import",
        reports.join("\n")
    );
}

#[test]
fn checker_reports_import_of_later_domain() {
    let sources = fake_crate(&[
        ("low::file", "\nuse crate::high::Item;"),
        ("high", "use crate::low;"),
    ]);
    assert_eq!(
        order_violations(&sibling_graph(&sources, &[]), &["low", "high"]),
        ["low::file, line 2: crate::high::Item"]
    );
}

#[test]
fn checker_reports_shortest_cycle_through_each_module() {
    let mut sources = fake_crate(&[
        ("top::a", "use super::b;"),
        ("top::b", "use crate::top::{Parent, c::{self}};"),
        ("top::c", "use super::a::A;"),
        ("top::c::inner", "fn f() { super::super::b::g() }"),
    ]);
    assert_eq!(
        find_cycles(&sources),
        [
            vec![
                "top::a, line 1: super::b",
                "top::b, line 1: crate::top::c::self",
                "top::c, line 1: super::a::A"
            ],
            vec![
                "top::b, line 1: crate::top::c::self",
                "top::c::inner, line 1: super::super::b::g"
            ]
        ]
    );
    sources.extend(fake_crate(&[("top::b", "use super::Parent;")]));
    assert!(find_cycles(&sources).is_empty());
}

#[test]
fn checker_reports_cycles_at_every_depth() {
    let sources = fake_crate(&[
        ("a", "use crate::b;"),
        ("b", "use crate::a;"),
        ("b::c::d::left", "use super::right::R;"),
        ("b::c::d::right", "use crate::b::c::d::left::L;"),
    ]);
    assert_eq!(
        find_cycles(&sources),
        [
            ["a, line 1: crate::b", "b, line 1: crate::a"],
            [
                "b::c::d::left, line 1: super::right::R",
                "b::c::d::right, line 1: crate::b::c::d::left::L"
            ]
        ]
    );
}

#[test]
fn checker_finds_paths_in_production_code_only() {
    let code = production_code(
        "use crate::{\n    a::{One as _, Two},\n    b,\n};\n\
         // crate::comment\n\
         #[cfg(test)]\n\
         mod tests {\n    use crate::test_only;\n}\n\
         #[cfg(any(test, feature = \"fuzzing\"))]\n\
         use crate::fuzz_only;\n\
         struct S {\n    #[cfg(test)]\n    field: crate::test_only::T,\n    other: super::c::T,\n}\n\
         pub(crate) fn last() { other_crate::f(crate::d::g::<u8>()) }\n",
    );
    let paths: Vec<String> = find_paths(&code)
        .iter()
        .map(|(line, path)| format!("{line} {}", path.join("::")))
        .collect();
    assert_eq!(
        paths,
        [
            "1 crate::a::One",
            "1 crate::a::Two",
            "1 crate::b",
            "15 super::c::T",
            "17 crate::d::g"
        ]
    );
}

fn fake_crate(modules: &[(&str, &str)]) -> Sources {
    modules
        .iter()
        .map(|&(path, text)| (path.split("::").map(str::to_owned).collect(), text.to_owned()))
        .collect()
}

fn repository() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the tests are inside the repository")
}

/// Returns the crates in `dir` and below it, in the order of their paths.
fn find_crates(dir: &Path) -> BTreeSet<PathBuf> {
    let mut crates = BTreeSet::new();
    if dir.join("Cargo.toml").is_file() && dir.join("src").is_dir() {
        crates.insert(dir.to_owned());
    }
    for entry in fs::read_dir(dir).expect("readable directory") {
        let entry = entry.expect("readable directory entry");
        // A nested workspace has its own build directory, with copies of other crates.
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && entry.file_name() != "target" {
            crates.extend(find_crates(&entry.path()));
        }
    }
    crates
}

fn read_crate(dir: &Path) -> Sources {
    let mut sources = Sources::new();
    read_modules(&dir.join("src"), &[], &mut sources);
    sources
}

fn read_modules(dir: &Path, parent: &[String], sources: &mut Sources) {
    for entry in fs::read_dir(dir).expect("readable source directory") {
        let path = entry.expect("readable directory entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if is_test_code(&name) {
            continue;
        }
        let mut module = parent.to_vec();
        if !["mod", "lib", "main"].contains(&&*name) {
            module.push(name.into_owned());
        }
        if path.is_dir() {
            read_modules(&path, &module, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.insert(module, fs::read_to_string(&path).expect("readable source file"));
        }
    }
}

/// Returns whether a module holds only tests or fuzzing code.
fn is_test_code(name: &str) -> bool {
    name.ends_with("tests") || ["testing", "test_double", "fuzz", "fuzzing"].contains(&name)
}

/// Returns the imports between the direct children of `parent`. A child includes its descendants.
fn sibling_graph(sources: &Sources, parent: &[&str]) -> Graph {
    let mut graph: Graph = sources
        .keys()
        .filter_map(|module| Some((child_of(parent, module)?.to_owned(), BTreeMap::new())))
        .collect();
    for (module, text) in sources {
        let Some(from) = child_of(parent, module) else {
            continue;
        };
        for (line, path) in find_paths(&production_code(text)) {
            if let Some(to) = child_of(parent, &resolve(module, &path))
                && to != from
                && graph.contains_key(to)
            {
                let evidence = format!("{}, line {line}: {}", module.join("::"), path.join("::"));
                let imports = graph.entry(from.to_owned()).or_default();
                imports.entry(to.to_owned()).or_insert(evidence);
            }
        }
    }
    graph
}

/// Returns the direct child of `parent` that `path` leads through, if any.
fn child_of<'a>(parent: &[&str], path: &'a [String]) -> Option<&'a str> {
    let (prefix, rest) = path.split_at_checked(parent.len())?;
    rest.first().map(String::as_str).filter(|_| prefix == parent)
}

/// Converts a path that appears in `module` to a path from the crate root.
fn resolve(module: &[String], path: &[&str]) -> Vec<String> {
    let mut resolved = module.to_vec();
    for &segment in path {
        match segment {
            "crate" => resolved.clear(),
            "super" => resolved.truncate(resolved.len().saturating_sub(1)),
            name => resolved.push(name.to_owned()),
        }
    }
    resolved
}

/// Removes comments and test-only items, preserving line numbers.
fn production_code(text: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut code = String::new();
    // The indentation of the test-only item being skipped. Its last line has the same indentation.
    let mut skipping = None;
    for line in text.lines() {
        let line = line.split("//").next().unwrap_or_default().trim_end();
        let trimmed = line.trim_start();
        if let Some(item_indent) = skipping {
            if indent(line) <= item_indent && line.ends_with([';', '}', ',']) {
                skipping = None;
            }
        } else if trimmed == "#[cfg(test)]" || trimmed.starts_with("#[cfg(any(test,") {
            skipping = Some(indent(line));
        } else {
            code.push_str(line);
        }
        code.push('\n');
    }
    code
}

/// Returns every path that starts with `crate` or `super`, with its line number. Groups are expanded.
fn find_paths(code: &str) -> Vec<(usize, Vec<&str>)> {
    let mut found = Vec::new();
    for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        let before = &code[..start];
        if !before.ends_with(is_identifier_char) && !before.ends_with("::") {
            let line = 1 + before.matches('\n').count();
            found.extend(expand(&code[start..]).into_iter().map(|path| (line, path)));
        }
    }
    found.sort();
    found
}

/// Expands the path or `use` tree at the start of `text`: `a::{b, c}` yields `a::b` and `a::c`.
fn expand(text: &str) -> Vec<Vec<&str>> {
    let text = text.trim_start();
    if let Some(group) = text.strip_prefix('{') {
        return expand_group(group);
    }
    let (name, rest) = text.split_at(text.find(|c| !is_identifier_char(c)).unwrap_or(text.len()));
    if name.is_empty() {
        return Vec::new();
    }
    let tails = rest.strip_prefix("::").map(expand).unwrap_or_default();
    if tails.is_empty() {
        return vec![vec![name]];
    }
    tails
        .into_iter()
        .map(|tail| [vec![name], tail].concat())
        .collect()
}

/// Expands each member of a group, given the text after its opening brace.
fn expand_group(group: &str) -> Vec<Vec<&str>> {
    let mut paths = expand(group);
    let mut depth = 0;
    for (index, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => paths.extend(expand(&group[index + 1..])),
            _ => {}
        }
    }
    paths
}

fn is_identifier_char(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns the imports of modules that come later in `order` than the importer.
fn order_violations(graph: &Graph, order: &[&str]) -> Vec<String> {
    let rank = |module: &str| order.iter().position(|&name| name == module);
    let mut violations = Vec::new();
    for (from, imports) in graph {
        let upward = imports.iter().filter(|(to, _)| rank(to) > rank(from));
        violations.extend(upward.map(|(_, evidence)| evidence.clone()));
    }
    violations
}

/// Returns the shortest cycle through each module that is part of one, among the children of every module.
fn find_cycles(sources: &Sources) -> Vec<Vec<String>> {
    let parents: BTreeSet<&[String]> = sources
        .keys()
        .flat_map(|module| (0..module.len()).map(|depth| &module[..depth]))
        .collect();

    let mut cycles = BTreeSet::new();
    for parent in parents {
        let parent: Vec<&str> = parent.iter().map(String::as_str).collect();
        let graph = sibling_graph(sources, &parent);
        for mut cycle in graph.keys().filter_map(|start| cycle_through(&graph, start)) {
            // Each member finds the cycle from its own import. A common start reports it once.
            let first = (0..cycle.len()).min_by_key(|&index| &cycle[index]);
            cycle.rotate_left(first.unwrap_or_default());
            cycles.insert(cycle);
        }
    }
    cycles.into_iter().collect()
}

/// Searches breadth-first for a chain of imports from `start` back to itself.
fn cycle_through(graph: &Graph, start: &str) -> Option<Vec<String>> {
    let mut visited = BTreeSet::new();
    let mut queue = VecDeque::from([(start, Vec::new())]);
    while let Some((module, chain)) = queue.pop_front() {
        for (next, evidence) in &graph[module] {
            let mut chain = chain.clone();
            chain.push(evidence.clone());
            if next == start {
                return Some(chain);
            }
            if visited.insert(next) {
                queue.push_back((next, chain));
            }
        }
    }
    None
}
