//! Overrides, `include` and `extends`.

use std::fmt::Write as _;

use super::*;

fn merged(base: &str, over: &str) -> ComposeReview {
    review_files(&[
        ("compose.yaml", &format!("{WEB}    {base}\n")),
        (
            "compose.override.yaml",
            &format!("services:\n  web:\n    {over}\n"),
        ),
    ])
}

#[test]
fn override_is_merged_before_the_review() {
    assert!(
        merged("volumes: [/old:/data, /kept:/b]", "volumes: [/new:/data/]")
            .mounts
            .keys()
            .eq(["/kept", "/new"])
    );
    assert!(
        merged("devices: [/dev/dri]", "devices: !reset []")
            .devices
            .is_empty()
    );
    assert_eq!(
        ports(&merged("ports: ['5432:5432']", "ports: !override ['8080:80']")),
        [(8080, false)]
    );
    assert_eq!(problems(&merged("build: absent", "build: {context: .}")), []);
    assert_eq!(
        problems(&merged("networks: [default]", "networks: {default: {}}")),
        []
    );
}

#[test]
fn included_and_extended_files_are_read_with_their_own_paths_and_variables() {
    let files = [
        (".env", "OUTER=outer"),
        (
            "compose.yaml",
            "include: [db/compose.yaml]\nservices: {web: {extends: {file: common/base.yaml, service: web}, image: 'web$INNER'}}",
        ),
        ("db/.env", "OUTER=inner\nINNER=inner"),
        (
            "db/compose.yaml",
            "include: [{path: [../more/a.yaml, ../more/b.yaml], project_directory: .}]\nservices: {db: {image: $OUTER-$INNER, env_file: vars}}",
        ),
        ("db/vars", "A=1\r\n"),
        (
            "more/a.yaml",
            "services: {dump: {image: a, volumes: ['./rows:/rows']}}",
        ),
        ("more/b.yaml", "services: {dump: {image: b}}"),
        (
            "common/base.yaml",
            "services: {web: {extends: root, ports: ['80:80']}, root: {volumes: ['./site:/site'], typo: 1}}",
        ),
        ("common/site/index.html", "page"),
        ("unused.yaml", ""),
    ];
    let project = read_folder(&files, "").unwrap().project;
    let review = review(&project).unwrap();

    let images: Vec<_> = review
        .services
        .values()
        .map(|service| service.image.as_str())
        .collect();
    assert_eq!(images, ["outer-inner", "b", "web"]);
    assert_eq!(ports(&review), [(80, false)]);
    assert!(
        review.paths.iter().eq(["common/site", "db/rows", "db/vars"]),
        "{review:?}"
    );
    assert!(
        review
            .problems
            .iter()
            .map(|problem| (&*problem.file, problem.kind))
            .eq([("common/base.yaml", Kind::UnknownKey)])
    );

    assert_eq!(project.files["db/vars"], "A=1\n");
    assert!(
        project.files.contains_key("common/site/index.html") && !project.files.contains_key("unused.yaml")
    );
}

#[test]
fn extends_cannot_multiply_a_long_list() {
    let mut text = format!(
        "services:\n  base: {{image: a, ports: [{}]}}\n",
        "1,".repeat(20_000)
    );
    for number in 0..2_000 {
        writeln!(text, "  s{number}: {{extends: base}}").unwrap();
    }

    let error = review_files(&[("compose.yaml", &text)]).check().unwrap_err();
    assert!(error.message.contains("expand too far"), "{error}");
}
