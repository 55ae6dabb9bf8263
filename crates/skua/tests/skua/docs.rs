//! The book lists each page once, and every link or path that names a page has a target.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the repository")
}

/// The text files below a folder, without those that a build or an installer made.
fn texts(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry")) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let hidden = name.starts_with('.') && name != ".github" && name != ".cargo";
        if hidden || ["target", "node_modules", "vendor", "skua-data"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().expect("a type").is_dir() {
            found.extend(texts(&path));
        } else if let Ok(text) = fs::read_to_string(&path) {
            found.push((path, text));
        }
    }
    found
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The lines of a page outside its blocks of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// The targets of a page's links, without those on the internet.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let starts = prose(page).flat_map(|line| line.split("](").skip(1));
    let links = starts.filter_map(|rest| Some(rest.split_once(')')?.0));
    links.filter(|link| !link.contains("://") && !link.contains(' '))
}

/// The paths of pages in any text, from the root of the repository.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let paths = text.match_indices("docs/").filter_map(move |(start, _)| {
        Some(text[start..].split(|c| !in_path(c)).next()?.trim_end_matches('.'))
    });
    paths.filter(|path| path.contains(".md"))
}

/// The anchor of a heading, as mdBook and GitHub name it.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

/// Whether `link` in the file `from` names a file, and a heading of that file if it has an anchor.
fn has_target(from: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if file.is_empty() { from.to_owned() } else { from.with_file_name(file) };
    let page = fs::read_to_string(&file).unwrap_or_default();
    let mut headings = prose(&page).filter(|line| line.starts_with('#'));
    file.exists() && (anchor.is_empty() || headings.any(|line| anchor_of(line) == anchor))
}

#[test]
fn every_page_is_listed_once() {
    let docs = root().join("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).expect("the summary");
    let files = texts(&docs).into_iter().map(|(path, _)| path);
    let mut pages: BTreeSet<_> = files.filter(|path| is_page(path)).collect();
    for link in links(&summary).chain(["SUMMARY.md"]) {
        assert!(pages.remove(&docs.join(link)), "{link} is listed twice, or does not exist");
    }
    assert!(pages.is_empty(), "docs/SUMMARY.md does not list {pages:?}");
}

#[test]
fn every_link_and_every_path_of_a_page_has_a_target() {
    let (readme, docs) = (root().join("README.md"), root().join("docs"));
    let mut broken = Vec::new();
    for (file, text) in texts(&root()) {
        // The built book has only the files of its own folder.
        let depth = file.strip_prefix(&docs).map_or(usize::MAX, |page| page.iter().count());
        let works = |link: &str| link.matches("../").count() < depth && has_target(&file, link);
        let links = links(&text).filter(|link| is_page(&file) && !works(link));
        let paths = paths(&text).filter(|path| !has_target(&readme, path));
        broken.extend(links.chain(paths).map(|link| format!("{}: {link}", file.display())));
    }
    assert!(broken.is_empty(), "no target:\n{}", broken.join("\n"));
}

#[test]
fn lists_of_addresses_in_commands_are_quoted() {
    let folders = ["start", "run", "help", "reference"].map(|name| root().join("docs").join(name));
    for (page, text) in folders.iter().flat_map(|folder| texts(folder)) {
        let lists =
            text.split(" -n ").skip(1).filter_map(|rest| rest.split([' ', '`', '\n']).next());
        for list in lists.filter(|list| list.contains(';')) {
            assert!(list.starts_with(['\'', '"']), "{}: the shell cuts {list}", page.display());
        }
    }
}
