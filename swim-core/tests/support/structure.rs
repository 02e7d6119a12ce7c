//! Checks of the structure of source code and documents.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const MAX_COLUMNS: usize = 100;

/// Asserts that each file in `directory` imports only from lower rows, and from other files in its
/// own directory. `rows` lists the modules of the crate, from the bottom up.
pub fn assert_imports_point_down(directory: &Path, rows: &[&[&str]]) {
    let sources = sources_in(directory);
    let row_of = |module: &str| rows.iter().position(|row| row.contains(&module));
    for source in &sources {
        let (file, module) = (directory.join(&source.path), source.module());
        let row = row_of(module).unwrap_or_else(|| panic!("add {} to the rows", file.display()));
        // The top row may use the crate's re-exports.
        let is_top = row + 1 == rows.len();
        for import in imports(&source.code()) {
            let is_below = row_of(&import).is_some_and(|import| import < row);
            let is_allowed = is_top || import == module || is_below;
            assert!(is_allowed, "{} imports crate::{import}", file.display());
        }
    }
    for module in rows.iter().copied().flatten() {
        let exists = sources.iter().any(|source| source.module() == *module);
        assert!(exists, "{} has no {module}", directory.display());
    }
}

/// Asserts that each Rust file in `directory` begins with a module comment, and that its lines are
/// at most 100 columns wide.
pub fn assert_tidy(directory: &Path) {
    for source in sources_in(directory) {
        let file = directory.join(&source.path);
        let code = source.without_tests();
        assert!(code.is_empty() || code.starts_with("//! "), "{} has no comment", file.display());
        for (number, line) in source.text.lines().enumerate() {
            let columns = line.chars().count();
            assert!(columns <= MAX_COLUMNS, "{}:{}: {columns} columns", file.display(), number + 1);
        }
    }
}

/// Asserts that each `.rs` path that `document` names in backticks is the end of a path in `files`.
pub fn assert_named_sources_exist(document: &Path, files: &[PathBuf]) {
    let text = fs::read_to_string(document).expect("a document");
    for path in code_spans(&text).filter(|path| path.ends_with(".rs")) {
        let exists = files.iter().any(|file| file.ends_with(path.trim_start_matches("../")));
        assert!(exists, "{}: there is no {path}", document.display());
    }
}

/// Asserts that each test that `document` names as `PATH: FUNCTION` exists, and returns their
/// number. The path is a file or a directory, is relative to `root`, and starts with one of
/// `prefixes`.
pub fn assert_named_tests_exist(document: &Path, root: &Path, prefixes: &[&str]) -> usize {
    let text = fs::read_to_string(document).expect("a document");
    let mut named = 0;
    for code in code_spans(&text) {
        let Some((path, function)) = code.split_once(": ") else { continue };
        if !prefixes.iter().any(|prefix| path.starts_with(prefix)) {
            continue;
        }
        let path = root.join(path);
        assert!(path.exists(), "{code}: no such file");
        let texts = if path.is_dir() {
            sources_in(&path).into_iter().map(|source| source.text).collect()
        } else {
            vec![fs::read_to_string(path).expect("a source file")]
        };
        let definition = format!(" {function}(");
        assert!(texts.iter().any(|text| text.contains(&definition)), "{code}: no such function");
        named += 1;
    }
    named
}

/// Returns all files under `root`, except build output.
pub fn files_in(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a source directory") {
            let path = entry.expect("an entry").path();
            if !path.is_dir() {
                files.push(path);
            } else if !path.ends_with("target") {
                directories.push(path);
            }
        }
    }
    files
}

/// Returns the modules named in `crate::module` and `crate::{module, module::Type}` paths. A
/// re-export from the crate root counts as an unknown module.
pub fn imports(code: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (index, _) in code.match_indices("crate::") {
        let rest = &code[index + "crate::".len()..];
        match rest.strip_prefix('{') {
            None => found.extend(first_word(rest)),
            Some(group) => found.extend(group_members(group).iter().filter_map(|m| first_word(m))),
        }
    }
    found
}

fn code_spans(markdown: &str) -> impl Iterator<Item = &str> {
    markdown.split('`').skip(1).step_by(2)
}

/// A source file.
struct Source {
    /// The path relative to the crate's `src` directory.
    path: PathBuf,
    text: String,
}

impl Source {
    /// Returns the first path component, which is the name of the file or of its directory.
    fn module(&self) -> &str {
        let first = self.path.iter().next().and_then(|part| part.to_str()).unwrap_or_default();
        first.trim_end_matches(".rs")
    }

    /// Returns the text before the tests, which are at the end of a file or in separate files.
    fn without_tests(&self) -> &str {
        if self.path.iter().any(|part| part == "tests" || part == "tests.rs") {
            return "";
        }
        let starts = ["\n#[cfg(test)]\nmod ", "\n#[cfg(all(test, target_os = \"linux\"))]\nmod "];
        let end = starts.iter().filter_map(|start| self.text.find(start)).min();
        &self.text[..end.unwrap_or(self.text.len())]
    }

    /// Returns the non-test code with comments blanked out, preserving line numbers.
    fn code(&self) -> String {
        let lines = self.without_tests().lines();
        lines.map(|line| line.split("//").next().unwrap_or_default().to_owned() + "\n").collect()
    }
}

fn sources_in(root: &Path) -> Vec<Source> {
    let mut sources = Vec::new();
    for path in files_in(root) {
        if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("source code");
            let path = path.strip_prefix(root).expect("below the root").to_owned();
            sources.push(Source { path, text });
        }
    }
    assert!(!sources.is_empty(), "nothing in {}", root.display());
    sources
}

fn first_word(text: &str) -> Option<String> {
    let word = text.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    (!word.is_empty()).then(|| word.to_owned())
}

/// Returns the top-level items of an import group, given the text after its opening brace.
fn group_members(group: &str) -> Vec<&str> {
    let mut members = Vec::new();
    let (mut depth, mut start) = (0, 0);
    for (index, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                members.push(group[start..index].trim());
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                members.push(group[start..index].trim());
                start = index + 1;
            }
            _ => {}
        }
    }
    members
}
