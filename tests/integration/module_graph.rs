//! Enforces the import structure of the agent, the VMM, the API crates and the desktop program.
//!
//! The checker reads `crate::` and `super::` paths from the source text, and relies on rustfmt's layout. It
//! ignores comments, test-only code and fuzzing code. Only imports between siblings
//! count: a module may use its parent's items, including those that the parent re-exports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

/// The agent's crates that hold several domains, with their top-level modules. Each may import only those before it.
/// The compiler enforces the order between crates.
const DOMAINS: [(&str, &[&str]); 4] = [
    (
        "crates/agent/host-runner-base/src",
        &["sys", "state", "storage", "images", "network"],
    ),
    (
        "crates/agent/host-runner-compute/src",
        &["hypervisor", "host", "compute", "vm_import"],
    ),
    (
        "crates/agent/host-runner-cluster/src",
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
        "src",
        &[
            "firewall_authors",
            "apps",
            "certificates",
            "web_console",
            "names",
            "power",
            "labs",
            "operations",
            "protection",
            "replacement",
            "self_test",
            "monitoring",
            "server",
            "agent",
            "cli",
        ],
    ),
];

/// The source text of a crate's modules, by module path. The crate root has an empty path.
type Sources = BTreeMap<Vec<String>, String>;

/// For each child of one module, the siblings that it imports, each with one import as evidence.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn agent_domains_import_only_earlier_domains() {
    for (dir, domains) in DOMAINS {
        let graph = sibling_graph(&read_crate(dir), &[]);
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
fn agent_domains_contain_no_cycles() {
    for (dir, domains) in DOMAINS {
        let sources = read_crate(dir);
        for domain in domains {
            assert_acyclic(&sibling_graph(&sources, &[domain]));
        }
    }
    for dir in [
        "crates/agent/host-runner-backup/src",
        "crates/clients/host-runner-cli/src",
    ] {
        assert_acyclic(&sibling_graph(&read_crate(dir), &[]));
    }
}

#[test]
fn microvm_modules_form_no_cycle() {
    let graph = sibling_graph(&read_crate("crates/agent/microvm/src"), &[]);
    assert!(
        graph["vm"].contains_key("devices"),
        "the checker missed a known import"
    );
    assert_acyclic(&graph);
}

#[test]
fn api_modules_form_no_cycle() {
    assert_acyclic(&sibling_graph(&read_crate("crates/shared/api-types/src"), &[]));

    let sources = read_crate("crates/shared/api/src");
    assert_acyclic(&sibling_graph(&sources, &[]));
    let client = sibling_graph(&sources, &["client"]);
    assert!(
        client["error"].contains_key("ssh"),
        "the checker missed a known import"
    );
    assert_acyclic(&client);
    assert_acyclic(&sibling_graph(&sources, &["client", "ssh"]));
}

#[test]
fn desktop_and_installation_modules_form_no_cycle() {
    for dir in [
        "../src-tauri/crates/millpond-desktop/src",
        "crates/clients/agent-install/src",
    ] {
        assert_acyclic(&sibling_graph(&read_crate(dir), &[]));
    }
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
fn checker_reports_shortest_cycle() {
    let mut sources = fake_crate(&[
        ("top::a", "use super::b;"),
        ("top::b", "use crate::top::{Parent, c::{self}};"),
        ("top::c", "use super::a::A;"),
        ("top::c::inner", "fn f() { super::super::b::g() }"),
    ]);
    assert_eq!(
        shortest_cycle(&sibling_graph(&sources, &["top"])).unwrap(),
        [
            "top::b, line 1: crate::top::c::self",
            "top::c::inner, line 1: super::super::b::g"
        ]
    );
    sources.extend(fake_crate(&[("top::b", "use super::Parent;")]));
    assert_eq!(shortest_cycle(&sibling_graph(&sources, &["top"])), None);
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

fn assert_acyclic(graph: &Graph) {
    let cycle = shortest_cycle(graph).unwrap_or_default();
    assert!(
        cycle.is_empty(),
        "import cycle:\n{}\nmove the shared item to a module that both sides can import",
        cycle.join("\n")
    );
}

fn fake_crate(modules: &[(&str, &str)]) -> Sources {
    modules
        .iter()
        .map(|&(path, text)| (path.split("::").map(str::to_owned).collect(), text.to_owned()))
        .collect()
}

/// Reads the crate whose sources are in `dir`, relative to `host-runner/`.
fn read_crate(dir: &str) -> Sources {
    let mut sources = Sources::new();
    read_modules(
        &Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../host-runner")
            .join(dir),
        &[],
        &mut sources,
    );
    sources
}

fn read_modules(dir: &Path, parent: &[String], sources: &mut Sources) {
    for entry in fs::read_dir(dir).expect("readable source directory") {
        let path = entry.expect("readable directory entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if is_exempt(&name) {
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
fn is_exempt(name: &str) -> bool {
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

/// Returns the imports that form the shortest cycle.
fn shortest_cycle(graph: &Graph) -> Option<Vec<String>> {
    let cycles = graph.keys().filter_map(|start| cycle_through(graph, start));
    cycles.min_by_key(Vec::len)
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
