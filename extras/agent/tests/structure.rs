//! Checks the structure of this workspace's code, and what its documents name.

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
    &["agent", "c", "cluster", "embassy-messages", "messages", "services", "sim", "state", "views"];

#[test]
fn a_file_imports_only_lower_layers() {
    structure::assert_imports_point_down(&repository().join("extras/agent/src"), AGENT_MODULES);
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

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
