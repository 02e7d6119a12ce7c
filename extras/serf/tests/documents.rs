//! Checks that the files and tests named in this directory's documents exist.

use std::fs;
use std::path::Path;

/// A document names a file by its path relative to this directory, optionally followed by a colon
/// and a test name.
#[test]
fn files_and_tests_that_the_documents_name_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for name in ["CONTRIBUTING.md", "SECURITY.md"] {
        let document = fs::read_to_string(root.join(name)).unwrap();
        let mut named = 0;
        for code in document.split('`').skip(1).step_by(2) {
            let (path, test) = code.split_once(": ").unwrap_or((code, ""));
            if !path.ends_with(".rs") {
                continue;
            }
            let source = fs::read_to_string(root.join(path));
            let source = source.unwrap_or_else(|error| panic!("{name}: {path}: {error}"));
            assert!(test.is_empty() || source.contains(&format!("fn {test}(")), "{name}: {code}");
            named += 1;
        }
        assert!(named > 5, "{name}: {named}");
    }
}
