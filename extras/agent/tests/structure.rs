//! Checks the structure of this workspace's code, and what its documents name.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use swim_test_support::structure;

/// The modules of the agent in layers, from the bottom up.
const AGENT_MODULES: &[&[&str]] = &[
    &["agent_event", "duration", "key_file_editing", "signals", "terminal", "unix_time"],
    &["cli_error", "nonblocking_writer"],
    &["configuration", "print", "runtime", "stderr"],
    &["client", "log"],
    &["daemon"],
    &["control"],
    &["consul", "ui"],
    &["commands"],
    &["lib"],
    &["main"],
];

const PACKAGES: &[&str] =
    &["agent", "c", "cluster", "embassy-messages", "messages", "sim", "state", "views"];

#[test]
fn a_file_imports_only_lower_layers() {
    structure::assert_imports_point_down(&repository().join("extras/agent/src"), AGENT_MODULES);
}

#[test]
fn commands_have_no_import_cycles() {
    let mut remaining = imports_within("commands");
    // Remove modules from the bottom up. A module in a cycle never reaches the bottom.
    while !remaining.is_empty() {
        let names: BTreeSet<_> = remaining.keys().cloned().collect();
        remaining.retain(|_, imports| !imports.is_disjoint(&names));
        assert!(remaining.len() < names.len(), "there is a cycle among {names:?}");
    }
}

#[test]
fn no_part_of_the_daemon_imports_the_event_sources() {
    for (module, imports) in imports_within("daemon") {
        assert!(!imports.contains("sources"), "{module}");
    }
}

#[test]
fn files_begin_with_a_module_comment_and_are_at_most_100_columns_wide() {
    for package in PACKAGES {
        structure::assert_tidy(&repository().join("extras").join(package).join("src"));
    }
}

#[test]
fn every_source_file_that_a_document_names_exists() {
    let directories = ["extras", "swim-core", "swim-tokio", "swim-embassy"];
    let files = directories.map(|it| structure::files_in(&repository().join(it))).concat();
    for name in ["extras/ARCHITECTURE.md", "extras/CONTRIBUTING.md"] {
        structure::assert_named_sources_exist(&repository().join(name), &files);
    }
}

#[test]
fn tests_named_in_the_threat_model_exist() {
    let model = repository().join("extras/SECURITY.md");
    let named = structure::assert_named_tests_exist(&model, &repository(), &["swim-", "extras/"]);
    assert!(named > 20, "{named}");
}

/// Returns the names that each submodule of the agent's module `parent` imports from `parent`.
fn imports_within(parent: &str) -> BTreeMap<String, BTreeSet<String>> {
    let directory = repository().join("extras/agent/src").join(parent);
    let mut modules = BTreeMap::<_, BTreeSet<_>>::new();
    for file in structure::files_in(&directory) {
        let path = file.strip_prefix(&directory).unwrap().with_extension("");
        let parts: Vec<_> = path.iter().filter(|part| *part != "mod").collect();
        let Some(module) = parts.first().and_then(|part| part.to_str()) else { continue };
        // Rewrite the paths as if `parent` were the crate root.
        let code = fs::read_to_string(&file)
            .unwrap()
            .replace("crate::", "root::")
            .replace(&format!("root::{parent}::"), "crate::")
            .replace(&"super::".repeat(parts.len()), "crate::");
        let mut imports = structure::imports(&code);
        imports.remove(module);
        modules.entry(module.to_owned()).or_default().extend(imports);
    }
    modules
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
