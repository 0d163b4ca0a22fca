//! Each command, flag, setting and variable that a message names must exist. The messages are the string literals of all crates.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::tour::programs;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The flags of other programs, the common start of several flags, and the fields of an export.
const OF_OTHERS: &str = "--tls --dbfilename --dir --port --keys-only --source collection_json entries_added last_id max_deleted_id expires_at_ms";

/// The help of a command and of all below it, by their words.
fn add_helps(words: &str, helps: &mut BTreeMap<String, String>) {
    let mut arguments = words.split(' ');
    let output = Command::new(programs().join(arguments.next().unwrap())).args(arguments).arg("--help").output();
    let help = String::from_utf8(output.unwrap().stdout).unwrap();
    let listing = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    for name in listing.filter_map(|line| line[2..].split(' ').next()).filter(|name| !["", "help"].contains(name)) {
        add_helps(&format!("{words} {name}"), helps);
    }
    helps.insert(words.to_owned(), help);
}

fn sources(path: &Path) -> Vec<PathBuf> {
    let is_skipped = ["tests", "fuzz", "openapi"].iter().any(|name| path.file_stem().unwrap() == *name);
    match fs::read_dir(path) {
        _ if is_skipped => Vec::new(),
        Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
        Err(_) => Vec::from_iter(path.extension().is_some_and(|it| it == "rs").then(|| path.to_owned())),
    }
}

/// The literals of several words, without those of unit tests.
fn messages(source: &str) -> Vec<String> {
    let lines = source.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().map(str::trim);
    let code = Vec::from_iter(lines.filter(|line| !line.starts_with("//") && !line.starts_with("#[allow"))).join("\n");
    let code = code.replace("\\\\", "").replace("\\\n", "").replace("\\\"", "").replace("'\"'", "");
    code.split('"').skip(1).step_by(2).filter(|text| text.contains(' ')).map(str::to_owned).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && !"-_".contains(it))
}

fn is_flag(word: &str) -> bool {
    word.strip_prefix("--").is_some_and(|name| name.starts_with(|it: char| it.is_ascii_lowercase()))
}

/// The first word of a quoted command that its program does not have there.
fn misfit<'a>(quoted: &'a str, helps: &BTreeMap<String, String>) -> Option<&'a str> {
    let mut rest = quoted.split(' ').peekable();
    let program = rest.next().filter(|name| helps.contains_key(*name))?;
    let mut command = program.to_owned();
    while let Some(word) = rest.next_if(|word| helps.contains_key(&format!("{command} {word}"))) {
        command = format!("{command} {word}");
    }
    let needs_subcommand = helps[&command].contains(" <COMMAND>\n") && !helps[&command].contains("Arguments:");
    let stray = rest.next_if(|word| needs_subcommand && word.starts_with(|it: char| it.is_ascii_lowercase()));
    let is_known = |flag: &str| words(&helps[&command]).chain(words(&helps[program])).any(|word| word == flag);
    stray.or_else(|| rest.flat_map(words).find(|word| is_flag(word) && !is_known(word)))
}

#[test]
fn what_a_message_names_exists() {
    let mut helps = BTreeMap::new();
    ["insic", "insid"].into_iter().for_each(|program| add_helps(program, &mut helps));
    assert_eq!(
        ["insic keys make", "insic keys list --prune"].map(|it| misfit(it, &helps)),
        [Some("make"), Some("--prune")]
    );

    let read = |path: &Path| fs::read_to_string(Path::new(REPOSITORY).join(path)).unwrap();
    let settings = read("config/insid.toml".as_ref());
    let variables = String::from_iter(words(&settings).map(|name| format!(" INSIDB_{}", name.to_uppercase())));
    let pages =
        [settings, variables, read("openapi.json".as_ref()), read("docs/password.md".as_ref()), OF_OTHERS.to_owned()];
    let known = std::collections::BTreeSet::from_iter(pages.iter().chain(helps.values()).flat_map(|text| words(text)));

    let (mut unknown, mut checked) = (Vec::new(), 0);
    for path in sources(&Path::new(REPOSITORY).join("crates")) {
        for message in messages(&read(&path)) {
            let quoted = message.split('`').skip(1).step_by(2);
            let is_setting = |word: &&str| {
                word.trim_matches('_').contains('_') && word.chars().all(|it| it == '_' || it.is_ascii_lowercase())
            };
            let settings = quoted.clone().filter_map(|text| text.split(' ').next()).filter(is_setting);
            let others = words(&message).filter(|word| is_flag(word) || word.starts_with("INSIDB_") && word.len() > 7);
            let named = settings.chain(others).inspect(|_| checked += 1).filter(|word| !known.contains(word));
            let missing = named.chain(quoted.filter_map(|text| misfit(text, &helps)));
            unknown.extend(missing.map(|word| format!("{word} in {}", path.display())));
        }
    }
    assert!(unknown.is_empty() && checked > 300, "of {checked} names, these do not exist: {unknown:#?}");
}
