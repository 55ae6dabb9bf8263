//! Imports run in one direction. A module and its children may know each other, but modules with
//! the same parent must not import each other in a circle. Also, nothing is declared without being read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The parts of a path, counted from the root of the crate.
type Name = Vec<String>;
/// The paths that each module names.
type Imports = BTreeMap<Name, Vec<Name>>;

fn read(folder: &Path, parent: &Name, imports: &mut Imports) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        let stem = path.file_stem().and_then(|stem| stem.to_str()).expect("a name");
        let mut module = parent.clone();
        match stem {
            "mod" | "lib" | "main" => {}
            _ if stem.starts_with("test") || stem == "simulation" => continue,
            _ => module.push(stem.to_owned()),
        }
        if path.is_dir() {
            read(&path, &module, imports);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let paths = paths_in(&fs::read_to_string(&path).expect("text"), &module);
            imports.insert(module, paths);
        }
    }
}

/// Finds every `a::b` outside of comments and tests. `a::{b, c}` counts as two paths.
fn paths_in(source: &str, module: &Name) -> Vec<Name> {
    let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code = lines.filter(|line| !line.trim().starts_with("//")).collect::<Vec<_>>().join("\n");
    let is_end = |letter: char| !letter.is_alphanumeric() && !"_:".contains(letter);
    let (mut paths, mut prefixes) = (Vec::new(), Vec::<String>::new());
    for word in code.split_inclusive(is_end) {
        let path = prefixes.last().cloned().unwrap_or_default() + word.trim_end_matches(is_end);
        if word.ends_with("::{") {
            prefixes.push(path);
        } else if path.contains("::") {
            let mut name = module.clone();
            for part in path.split("::") {
                match part {
                    "crate" => name.clear(),
                    "super" => drop(name.pop()),
                    "self" | "" => {}
                    _ => name.push(part.to_owned()),
                }
            }
            paths.push(name);
        }
        if word.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

/// The module that defines `path`, also if its parent passes the name on.
fn owner<'a>(imports: &'a Imports, path: &'a [String]) -> &'a [String] {
    let depth = |path: &[String]| {
        (1..=path.len()).take_while(|len| imports.contains_key(&path[..*len])).count()
    };
    let (module, rest) = path.split_at(depth(path));
    let is_source = |other: &&Name| other.last() == rest.first() && depth(other) > module.len();
    imports[module].iter().find(is_source).map_or(module, |source| owner(imports, source))
}

/// The imports that are part of a circle, or lie between two circles.
fn circles(imports: &Imports) -> BTreeSet<(String, String)> {
    let mut arrows = BTreeSet::new();
    for (from, paths) in imports {
        for to in paths.iter().map(|path| owner(imports, path)) {
            if let Some(at) = from.iter().zip(to).position(|(one, other)| one != other) {
                arrows.insert((from[..=at].join("::"), to[..=at].join("::")));
            }
        }
    }
    loop {
        let (users, used): (BTreeSet<_>, BTreeSet<_>) = arrows.iter().cloned().unzip();
        if users == used {
            return arrows;
        }
        arrows.retain(|(from, to)| used.contains(from) && users.contains(to));
    }
}

#[test]
fn modules_do_not_import_each_other_in_a_circle() {
    let crates = fs::read_dir(Path::new(ROOT).join("crates")).expect("a folder");
    let crates = crates.map(|entry| entry.expect("an entry").path());
    for path in crates.chain([Path::new(ROOT).join("bench")]) {
        let mut imports = Imports::new();
        read(&path.join("src"), &Name::new(), &mut imports);
        let found = circles(&imports);
        assert!(found.is_empty(), "{path:?} has a circle of imports (user, used): {found:?}");
    }
}

#[test]
fn the_files_that_the_pages_for_developers_name_exist() {
    for name in ["ARCHITECTURE.md", "CONTRIBUTING.md"] {
        let page = fs::read_to_string(Path::new(ROOT).join(name)).expect("the page");
        for path in page.split('`').filter(|text| text.starts_with("crates/")) {
            assert!(Path::new(ROOT).join(path).exists(), "{name} names {path}");
        }
    }
}

/// Appends the product's code below `path`, without tests and without the tables of keys and attributes.
fn read_code(path: &Path, code: &mut String) {
    let name = path.file_name().and_then(|name| name.to_str()).expect("a name");
    let is_table = path.ends_with("config/src/table") || name == "attributes.rs";
    if is_table || name.starts_with("test") || name.starts_with("sim") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a folder") {
            read_code(&entry.expect("an entry").path(), code);
        }
    } else if name.ends_with(".rs") {
        code.extend(fs::read_to_string(path).expect("text").split("mod tests {").next());
    }
}

/// The compiler does not report public fields that nobody reads.
#[test]
fn code_reads_every_attribute_and_every_key_that_claims_an_effect() {
    let crates = Path::new(ROOT).join("crates");
    let mut code = String::new();
    read_code(&crates, &mut code);
    let words: BTreeSet<_> = code.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let mut names = Vec::new();
    for table in fs::read_dir(crates.join("config/src/table")).expect("a folder") {
        let text = fs::read_to_string(table.expect("an entry").path()).expect("text");
        let rows = text
            .lines()
            .filter(|row| row.starts_with("    live ") || row.starts_with("    restart "));
        names.extend(
            rows.filter_map(|row| Some(row.split_once(" \"")?.0.rsplit_once(' ')?.1.to_owned())),
        );
    }
    let keys = names.len();
    let text = fs::read_to_string(crates.join("protocol/src/attributes.rs")).expect("text");
    let rows =
        text.split(" Attribute {").map(str::trim).filter_map(|row| row.strip_prefix("name: "));
    names.extend(rows.filter_map(|row| Some(row.split_once(',')?.0.to_owned())));
    assert!(keys > 100 && names.len() > keys + 10, "{names:?}");
    names.retain(|name| !(words.contains(&**name) || name.starts_with('"') && code.contains(name)));
    assert_eq!(names, [""; 0], "use these, or warn that they have no effect");
}

/// Each method of `Broker` can reach every field. New work belongs to an owner in
/// `crates/broker/src/broker/`, which gets only the parts that it uses.
#[test]
fn the_broker_has_few_methods() {
    const METHODS_MAX: usize = 79;
    let mut code = String::new();
    read_code(&Path::new(ROOT).join("crates/broker/src"), &mut code);
    let blocks = code.split("\nimpl Broker {").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "}"));
    let is_method = |line: &&str| !line.trim().starts_with("//") && line.contains(" fn ");
    let methods = lines.filter(is_method).count();
    assert!((1..=METHODS_MAX).contains(&methods), "Broker has {methods} methods");
}

/// The node supplies the facts that differ between the modes, as `ReplicaSetRules`.
#[test]
fn the_broker_never_asks_for_its_mode() {
    const QUESTIONS: [&str; 4] =
        ["is_raft", "is_controlled", "enable_dleger_commit_log", "enable_controller_mode"];
    /// These files turn keys into options.
    const EXEMPT: [&str; 2] = ["replica_set.rs", "store_options.rs"];
    for entry in fs::read_dir(Path::new(ROOT).join("crates/broker/src")).expect("a folder") {
        let path = entry.expect("an entry").path();
        let mut code = String::new();
        read_code(&path, &mut code);
        let asked = QUESTIONS.iter().find(|question| code.contains(**question));
        assert!(
            asked.is_none() || EXEMPT.iter().any(|name| path.ends_with(name)),
            "{path:?} asks {asked:?}; use a fact of `ReplicaSetRules`"
        );
    }
}
