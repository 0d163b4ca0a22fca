//! Checks that the top-level modules of each crate under `crates` do not import each other in a cycle.
//!
//! Cargo forbids cycles between crates, but not within one. This test reads the sources and follows every `crate::` and
//! `super::` path, including those in unit tests. A name that the crate root imports or re-exports counts for the module
//! that it comes from. Items that the root defines itself belong to no module and are not checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// Source texts by their path under `src`, without the extension. `a/mod.rs` is `a`, and the crate root is `lib`.
type Sources = BTreeMap<String, String>;
/// For each top-level module: the modules that it imports, each with one import as an example.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn top_level_modules_form_no_cycle() {
    let mut found = Vec::new();
    let crates = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
    for dir in crates.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()) {
        let name = dir.file_name().unwrap().display();
        let mut sources = Sources::new();
        read_sources(&dir.join("src"), "", &mut sources);
        let root = sources.remove("lib").or_else(|| sources.remove("main"));
        sources.insert("lib".to_owned(), root.unwrap_or_else(|| panic!("{name} has neither lib.rs nor main.rs")));
        found.extend(imports_in_cycles(&sources).into_iter().map(|import| format!("crates/{name}/src/{import}")));
    }
    assert!(
        found.is_empty(),
        "these imports form cycles; move what is shared to a lower module:\n{}",
        found.join("\n")
    );
}

#[test]
fn a_cycle_is_found_however_the_import_is_written() {
    let cycle_with = |file: &str, text: &str| {
        let base = [("lib", "pub use self::top::{Top as Exported};"), ("top", "use crate::low::Low;"), ("low", "")];
        let sources = base.into_iter().chain([(file, text)]).map(|(file, text)| (file.to_owned(), text.to_owned()));
        imports_in_cycles(&sources.collect())
    };
    assert_eq!(
        cycle_with("low", "use crate::top::Top;"),
        ["low.rs imports crate::top::Top", "top.rs imports crate::low::Low"]
    );
    for (file, text, is_cycle) in [
        ("low", "use super::{low::{A, B}, top::{self}};", true),
        ("low", "fn f() { g('\"', r#\"\"\"#, crate::top::f()) }", true),
        ("low", "use crate::Exported;", true),
        ("low/inner", "use super::super::top;", true),
        ("low", "mod tests { fn f() {} } use super::top;", true),
        ("low/inner", "use super::top;", false),
        ("low", "mod tests { fn f() {} use super::top; }", false),
        ("low", "// crate::top\nconst TEXT: &str = \"\\\" crate::top\";", false),
    ] {
        assert_eq!(!cycle_with(file, text).is_empty(), is_cycle, "{file}: {text}");
    }
}

fn read_sources(dir: &Path, prefix: &str, sources: &mut Sources) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{prefix}{}", path.file_stem().unwrap().display());
        if path.is_dir() {
            read_sources(&path, &format!("{name}/"), sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.insert(name.trim_end_matches("/mod").to_owned(), fs::read_to_string(path).unwrap());
        }
    }
}

/// Describes each import whose target imports the importing module in turn, directly or through other modules.
fn imports_in_cycles(sources: &Sources) -> Vec<String> {
    let imports = imports(sources);
    let reaches = |from: &String, to: &String| {
        let (mut visited, mut pending) = (BTreeSet::new(), vec![from]);
        while let Some(module) = pending.pop() {
            if visited.insert(module) {
                pending.extend(imports.get(module).into_iter().flat_map(BTreeMap::keys));
            }
        }
        visited.contains(to)
    };
    let all = imports.iter().flat_map(|(from, targets)| targets.iter().map(move |(to, example)| (from, to, example)));
    all.filter(|(from, to, _)| reaches(to, from)).map(|(_, _, example)| example.clone()).collect()
}

fn imports(sources: &Sources) -> Imports {
    let in_root = paths_from_root("", &sources["lib"]);
    let module_of = |name: &str| {
        let imported = || in_root.iter().find(|path| path.last() == Some(&name)).map(|path| path[0]);
        if sources.contains_key(name) { Some(name.to_owned()) } else { imported().map(str::to_owned) }
    };
    let mut imports = Imports::new();
    for (file, text) in sources.iter().filter(|(file, _)| *file != "lib") {
        let from = file.split('/').next().unwrap();
        for path in paths_from_root(file, text) {
            assert_ne!(path[0], "*", "{file}.rs imports everything from the crate root; name the items");
            if let Some(to) = module_of(path[0]).filter(|to| to != from) {
                let example = format!("{file}.rs imports crate::{}", path.join("::"));
                imports.entry(from.to_owned()).or_default().entry(to).or_insert(example);
            }
        }
    }
    imports
}

/// The paths in a file that lead through the crate root, as segments from there. `module` is empty for `lib.rs`.
fn paths_from_root<'a>(module: &str, text: &'a str) -> Vec<Vec<&'a str>> {
    let tokens = tokens(text);
    let file_depth = module.split('/').filter(|segment| !segment.is_empty()).count();
    // For each open brace: whether it opens an inline module.
    let mut braces = Vec::new();
    let (mut rest, mut paths) = (&tokens[..], Vec::new());
    while !rest.is_empty() {
        let depth = file_depth + braces.iter().filter(|is_module| **is_module).count();
        let supers = rest.chunks(2).take_while(|pair| *pair == ["super", "::"]).count();
        rest = match rest {
            ["crate", "::", tree @ ..] => expand(tree, Vec::new(), &mut paths),
            ["use", "self" | "crate", "::", tree @ ..] | ["use", tree @ ..] if depth == 0 => {
                expand(tree, Vec::new(), &mut paths)
            }
            _ if supers > 0 && supers == depth => expand(&rest[2 * supers..], Vec::new(), &mut paths),
            ["mod", _, "{", after @ ..] | ["{", after @ ..] => {
                braces.push(rest[0] == "mod");
                after
            }
            ["}", after @ ..] => {
                braces.pop();
                after
            }
            _ => &rest[1..],
        };
    }
    paths
}

/// Adds the paths of one use tree, such as `a::{b, c as d}`, to `paths`. Returns the tokens after the tree.
fn expand<'a, 't>(tree: &'t [&'a str], mut prefix: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'t [&'a str] {
    match tree {
        ["{", ..] => {
            let mut rest = &tree[1..];
            while rest[0] != "}" {
                rest = if rest[0] == "," { &rest[1..] } else { expand(rest, prefix.clone(), paths) };
            }
            &rest[1..]
        }
        [segment, "::" | "as", rest @ ..] => {
            prefix.push(segment);
            expand(rest, prefix, paths)
        }
        _ => {
            prefix.push(tree[0]);
            paths.push(prefix);
            &tree[1..]
        }
    }
}

/// Splits source text into words, `::` and single characters. Skips line comments, strings and characters in quotes.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let skipped = if first.is_whitespace() { Some(first.len_utf8()) } else { comment_or_literal_len(text) };
        let word_len = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        let len = skipped.unwrap_or(if text.starts_with("::") { 2 } else { word_len.max(first.len_utf8()) });
        if skipped.is_none() {
            tokens.push(&text[..len]);
        }
        text = &text[len..];
    }
    tokens
}

fn comment_or_literal_len(text: &str) -> Option<usize> {
    let end_of = |terminator: &str, from: usize| Some(from + text[from..].find(terminator)? + terminator.len());
    if let Some(raw) = text.strip_prefix('r').or_else(|| text.strip_prefix("br")) {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let body = raw[hashes..].strip_prefix('"')?;
        return end_of(&format!("\"{}", &raw[..hashes]), text.len() - body.len());
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => end_of("\n", 2),
        [b'\'', b'\\', ..] => end_of("'", 3),
        [b'\'', _, b'\'', ..] => Some(3),
        [b'"', body @ ..] => {
            let mut at = 0;
            while *body.get(at)? != b'"' {
                at += if body[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 2)
        }
        _ => None,
    }
}
