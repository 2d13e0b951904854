//! Rules of ARCHITECTURE.md that neither the compiler nor Cargo checks.

use crate::layers::LIFECYCLE_CRATES;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("readable").flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The code of the controller: all crates but those that run on hosts or in tests, and the program itself.
fn controller_sources() -> Vec<PathBuf> {
    let elsewhere = ["agent", "agent-loader", "fuzz-support", "host"];
    let mut dirs = vec![root().join("src")];
    for entry in fs::read_dir(root().join("crates")).expect("a folder") {
        let path = entry.expect("an entry").path();
        if !elsewhere.iter().any(|name| path.ends_with(name)) {
            dirs.push(path.join("src"));
        }
    }
    dirs.iter().flat_map(|dir| sources(dir)).collect()
}

#[test]
fn only_cli_reads_the_environment_and_the_terminal() {
    let forbidden = [
        "env::var",
        "env::home_dir",
        "io::stdin(",
        "io::stdout(",
        "process::exit",
    ];
    let mut wrong = Vec::new();
    let cli = ["src/cli", "src/commands", "src/main.rs"].map(|path| root().join(path));
    for path in controller_sources() {
        if cli.iter().any(|place| path.starts_with(place)) {
            continue;
        }
        let text = fs::read_to_string(&path).expect("readable");
        // Tests stand at the end of a file, or in files of their own.
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        if path
            .file_stem()
            .is_some_and(|stem| stem == "tests" || stem == "test")
        {
            continue;
        }
        for (number, line) in code.lines().enumerate() {
            if let Some(word) = forbidden
                .iter()
                .find(|word| line.split("//").next().unwrap_or_default().contains(**word))
            {
                wrong.push(format!(
                    "{}:{}: {word} belongs to cli",
                    path.display(),
                    number + 1
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// What a kubelet can write is read through `kopsrun_cluster::kube`, whose type `WrittenBy` makes the reader choose a use.
#[test]
fn fields_that_a_kubelet_writes_are_not_read_directly() {
    let fields = [
        "node.metadata.labels",
        "node.metadata.annotations",
        "node.status.as_ref",
        ".node_info",
        "status.addresses",
        "status.allocatable",
        "spec.provider_id",
    ];
    let mut wrong = Vec::new();
    for path in controller_sources() {
        if path.starts_with(root().join("crates/cluster/src/kube"))
            || path.to_string_lossy().ends_with("tests.rs")
        {
            continue;
        }
        let text = fs::read_to_string(&path).expect("readable");
        let code = text
            .split("#[cfg(test)]\nmod tests")
            .next()
            .unwrap_or_default();
        // A Node that is made up for a plan may be written.
        let code: String = code.split_whitespace().collect();
        let code = code.replace("labels.get_or_insert", "");
        let read = fields.iter().filter(|field| code.contains(**field));
        wrong.extend(read.map(|field| format!("{}: {field}", path.display())));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The list in ARCHITECTURE.md is the order of the layers.
#[test]
fn crates_use_only_the_crates_below_them() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("a page");
    let rows = page.lines().skip_while(|line| *line != "crates/").skip(1);
    let layers: Vec<&str> = rows
        .take_while(|row| row.starts_with(' '))
        .flat_map(|row| {
            row.split_whitespace()
                .map_while(|word| word.strip_suffix('/'))
        })
        .collect();
    let position = |name: &str| layers.iter().position(|layer| *layer == name);
    for entry in fs::read_dir(root().join("crates")).expect("a folder") {
        let entry = entry.expect("an entry");
        let name = entry.file_name().into_string().expect("a name");
        assert!(position(&name).is_some(), "ARCHITECTURE.md lacks {name}");
        let manifest = fs::read_to_string(entry.path().join("Cargo.toml")).expect("a manifest");
        let lines = manifest
            .lines()
            .skip_while(|line| *line != "[dependencies]");
        for line in lines.skip(1).take_while(|line| !line.starts_with('[')) {
            let key = line.split(['.', ' ']).next().unwrap_or_default();
            let used = position(key.trim_start_matches("kopsrun-"));
            assert!(
                used.is_none() || used > position(&name),
                "{name} uses {key}"
            );
        }
    }
}

/// `kopsrun config` shows the settings of the table as honoured: each must be read somewhere.
#[test]
fn settings_that_are_honoured_are_read() {
    let of_config = root().join("src/cli/config/table.rs");
    let table = std::fs::read_to_string(&of_config).expect("the table");
    let others: String = controller_sources()
        .into_iter()
        .filter(|path| *path != of_config)
        .map(|path| std::fs::read_to_string(path).expect("a source"))
        .collect();
    let names: Vec<&str> = table
        .lines()
        .filter(|line| !line.ends_with("// For ansible-core."))
        .filter_map(|line| line.strip_prefix("    setting(\""))
        .filter_map(|rest| rest.split('"').next())
        .collect();
    assert!(names.len() > 30, "the table is read: {names:?}");
    for name in names {
        assert!(
            others.contains(&format!("\"{name}\"")),
            "nothing reads {name}"
        );
    }
}

/// Links between pages, and from them to files of the project. The reference is made when the book is.
#[test]
fn links_of_the_documentation_lead_somewhere() {
    let docs = fs::read_dir(root().join("docs")).expect("a directory");
    let docs = docs.map(|entry| entry.expect("an entry").path());
    let pages = docs.filter(|path| path.extension().is_some_and(|end| end == "md"));
    let top = [
        "README.md",
        "ARCHITECTURE.md",
        "lab/README.md",
        "tests/README.md",
        "tests/further-checks.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "STYLE.md",
    ];
    let mut dead = Vec::new();
    for page in pages.chain(top.map(|name| root().join(name))) {
        let text = fs::read_to_string(&page).expect("readable");
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split_once(')'));
        for (link, _) in
            links.filter(|(link, _)| !link.contains("://") && !link.starts_with("reference/"))
        {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.parent().expect("a directory").join(file),
            };
            let there = fs::read_to_string(&target);
            let headings = || {
                there
                    .iter()
                    .flat_map(|text| text.lines())
                    .filter(|line| line.starts_with('#'))
            };
            let is_anchor = |line: &str| {
                let text = line
                    .trim_start_matches('#')
                    .trim()
                    .to_lowercase()
                    .replace(' ', "-");
                text.chars()
                    .filter(|c| c.is_alphanumeric() || "-_".contains(*c))
                    .eq(anchor.chars())
            };
            if !target.exists() || !anchor.is_empty() && !headings().any(is_anchor) {
                dead.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(dead.is_empty(), "{}", dead.join("\n"));
}

/// A test quotes the guarantee of docs/security.md that it proves, so the page needs no names of tests.
#[test]
fn each_guarantee_of_the_security_page_has_a_test() {
    let page = fs::read_to_string(root().join("docs/security.md")).expect("a page");
    let mut quoted = BTreeSet::new();
    for folder in ["src", "crates", "tests"] {
        for path in sources(&root().join(folder)) {
            let text = fs::read_to_string(path).expect("readable");
            let quotes = text.split("Proves docs/security.md: \"").skip(1);
            let quotes = quotes.filter_map(|rest| rest.split('"').next());
            quoted.extend(quotes.map(str::to_owned));
        }
    }
    for quote in &quoted {
        assert!(page.contains(quote.as_str()), "the page lacks: {quote}");
    }

    let tables = page.split("| guarantee |").skip(1);
    let rows = tables.flat_map(|table| table.lines().skip(2).take_while(|row| !row.is_empty()));
    let guarantees: Vec<&str> = rows.filter_map(|row| row.split('|').nth(1)).collect();
    assert!(guarantees.len() > 30, "the tables are read: {guarantees:?}");
    for guarantee in guarantees {
        assert!(quoted.contains(guarantee.trim()), "no test for:{guarantee}");
    }
}

/// Whoever can move a tag of another project would run code with the rights of our release.
#[test]
fn actions_of_others_are_named_by_commit() {
    let files = glob::glob(&format!("{}/.github/**/*.yml", root().display())).expect("a pattern");
    let text: String = files
        .flatten()
        .map(|file| fs::read_to_string(file).expect("readable"))
        .collect();
    let lines = text.lines().map(|line| line.trim_start_matches([' ', '-']));
    let used: Vec<_> = lines
        .filter_map(|line| line.strip_prefix("uses: ")?.split_once('@'))
        .collect();
    assert!(!used.is_empty());
    for (action, version) in used {
        assert_eq!(
            version.chars().take_while(char::is_ascii_hexdigit).count(),
            40,
            "{action}@{version}"
        );
    }
}

/// These crates handle names from hosts, manifests and stores. `Path::join` lets such a name lead anywhere.
/// Proves docs/security.md: "Names from a host cannot escape their directory".
#[test]
fn paths_are_not_joined_with_foreign_text() {
    let is_constant = |argument: &str| {
        let name = argument
            .split(')')
            .next()
            .and_then(|name| name.rsplit("::").next());
        argument.starts_with('"')
            || !argument.is_empty()
                && name.is_some_and(|name| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
    };
    let mut wrong = Vec::new();
    let others = ["backup", "cluster", "healing", "server"];
    for name in LIFECYCLE_CRATES.into_iter().chain(others) {
        for path in sources(&root().join("crates").join(name).join("src")) {
            if ["tests.rs", "simulation.rs"]
                .iter()
                .any(|end| path.to_string_lossy().ends_with(end))
            {
                continue;
            }
            let text = fs::read_to_string(&path).expect("readable");
            let lines: Vec<&str> = text
                .lines()
                .take_while(|line| *line != "mod tests {")
                .collect();
            for (number, pair) in (2..).zip(lines.windows(2)) {
                if !pair[1].split(".join(").skip(1).all(is_constant)
                    && !pair[0].contains("// Our own path")
                {
                    wrong.push(format!("{}:{number}", path.display()));
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "use JoinName::entry, or say `// Our own path` above: {wrong:#?}"
    );
}

/// Else `cargo test -p CRATE` compiles that library and all above it a second time.
#[test]
fn tests_of_one_crate_use_the_libraries_of_the_workspace() {
    let libraries = |packages: &str| -> BTreeSet<String> {
        let tree = Command::new(env!("CARGO"))
            .args(["tree", "--offline", "--edges=normal,dev,no-proc-macro"])
            .args(["--prefix=none", "--format={p} {f}", packages])
            .current_dir(root())
            .output()
            .expect("cargo");
        assert!(tree.status.success(), "{tree:?}");
        let tree = String::from_utf8(tree.stdout).expect("text");
        let lines = tree.lines().filter(|line| !line.starts_with("kopsrun"));
        lines.map(|line| line.replace(" (*)", "")).collect()
    };
    let workspace = libraries("--workspace");
    let without = ["agent", "agent-loader", "fuzz-support", "workspace-hack"];
    for entry in fs::read_dir(root().join("crates")).expect("a folder") {
        let path = entry.expect("an entry").path();
        if without.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        let own = libraries(&format!("--manifest-path={}/Cargo.toml", path.display()));
        let others: Vec<_> = own.difference(&workspace).collect();
        assert!(
            others.is_empty(),
            "{} needs kopsrun-workspace-hack as a dev-dependency. If it has that, add these libraries to crates/workspace-hack: {others:#?}",
            path.display()
        );
    }
}

/// Trusted text may run programs on the controller. Made of a plain string at run time, it may be a host's.
/// Proves docs/security.md: "A host's text is never evaluated as a template, condition or expression".
#[test]
fn only_parsers_make_trusted_text() {
    let makers = [
        "from_operator(",
        "from_written_json(",
        "to_trusted(",
        "trusted: true",
        "keyword_values::text(",
        ".render_text(",
        ".render_file",
        "syntax::template(",
        "syntax::expression(",
    ];
    let allowed = [
        // They read the operator's files and command line.
        "language/src/inventory/",
        "language/src/playbook/",
        "runner/src/prompt.rs",
        "runner/src/task_variables.rs",
        "src/cli/extra_vars.rs",
        // They render text that is trusted already, or a file that no host has written.
        "language/src/template/conditions.rs",
        "language/src/template/eval/include.rs",
        "language/src/template/eval/output.rs",
        "language/src/template/lookups/files.rs",
        "language/src/template/syntax/",
        "language/src/template/templar.rs",
        "language/src/template/template_vars.rs",
        "runner/src/actions/template.rs",
        // Parses the built-in rules and those of the inventory. They see one object, as data, and no other variable.
        "facts/src/data_copies/rules.rs",
        // They check the mark of the text first.
        "language/src/template/filters/nested_values.rs",
        "language/src/template/lookups/gather.rs",
        // The definitions.
        "language/src/value/json.rs",
        "language/src/value/mod.rs",
    ];
    let mut wrong = Vec::new();
    for path in controller_sources() {
        let name = path.to_string_lossy();
        let is_test =
            ["tests.rs", "testing.rs", "template/host_variables.rs"].map(|end| name.ends_with(end));
        if is_test.contains(&true) || allowed.iter().any(|place| name.contains(place)) {
            continue;
        }
        let text = fs::read_to_string(&path).expect("readable");
        for line in text.lines().take_while(|line| *line != "mod tests {") {
            let is_marked = line.contains("OperatorText::new(") && line.contains(", true)");
            let is_evaluated = line.contains("templar.expr(") && !line.contains("templar.expr(\"");
            if is_marked || is_evaluated || makers.iter().any(|maker| line.contains(maker)) {
                wrong.push(format!("{name}: {}", line.trim()));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "pass a Value, which carries its mark: {wrong:#?}"
    );
}

/// The agent reads processes (`host/src/modules/inspect`). A script that searches them itself believes their names.
#[test]
fn no_script_searches_processes() {
    let mut grep = Command::new("grep");
    grep.args([
        "-rlE",
        r"/proc/(\[|\*)|\b(pkill|pgrep|pidof|killall) ",
        "roles",
    ]);
    grep.args(LIFECYCLE_CRATES.map(|name| format!("crates/{name}")));
    let found = grep
        .args(controller_sources())
        .current_dir(root())
        .output()
        .expect("grep");
    let found = String::from_utf8_lossy(&found.stdout);
    let files = BTreeSet::from_iter(found.lines().filter_map(|path| path.rsplit("/src/").next()));
    // The watchdogs of a drill outlive kopsrun, and go by the working directory.
    assert_eq!(
        files,
        BTreeSet::from(["plain_data.rs", "backup/drill_api_server/launch.rs"])
    );
}
