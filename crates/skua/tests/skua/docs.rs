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
fn the_index_links_every_page() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect(path);
    let (index, summary) = (read("docs/README.md"), read("docs/SUMMARY.md"));
    let linked: BTreeSet<_> = links(&index).chain(["README.md"]).collect();
    let missing: Vec<_> = links(&summary).filter(|page| !linked.contains(page)).collect();
    assert!(missing.is_empty(), "docs/README.md does not link {missing:?}");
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

fn cells(row: &str) -> Vec<&str> {
    row.trim_matches('|').split('|').map(|cell| cell.trim_matches([' ', '*'])).collect()
}

/// The figures of RocketMQ and Skua in the first table of a page, row by row.
fn benchmark_results(name: &str) -> Vec<String> {
    let page = fs::read_to_string(root().join(name)).expect(name);
    let table = page.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let rows = table.take_while(|line| line.starts_with('|'));
    rows.flat_map(|line| cells(line).into_iter().skip(1).take(2)).map(str::to_owned).collect()
}

#[test]
fn the_readme_has_the_figures_of_the_benchmark() {
    let measured = benchmark_results("docs/inside/benchmarks.md");
    assert!(!measured.is_empty());
    assert_eq!(benchmark_results("README.md"), measured);
    for picture in ["docs/start/speed.svg", "docs/zh/start/speed.svg"] {
        let text = fs::read_to_string(root().join(picture)).expect(picture);
        for rate in measured.iter().filter_map(|figure| figure.strip_suffix("/s")) {
            assert!(text.contains(&format!(">{rate}<")), "{picture} has no bar for {rate}");
        }
    }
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

/// The folders of `docs` that have a Chinese twin in `docs/zh`.
const TRANSLATED: [&str; 2] = ["start", "help"];

/// The parts of a page that a translation must keep.
struct Outline {
    heading_levels: Vec<usize>,
    code_blocks: Vec<String>,
    /// The number of rows of each table.
    tables: Vec<usize>,
    /// The file of each link, and the number of its heading there. Sorted, because a translation
    /// may change the order within a sentence.
    links: Vec<(PathBuf, Option<usize>)>,
    /// The commands within sentences and tables, sorted.
    commands: Vec<String>,
}

impl Outline {
    /// `twin` gives the file that counts as the target of a link.
    fn of(file: &Path, twin: impl Fn(PathBuf) -> PathBuf) -> Self {
        let page = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        let target = |link: &str| {
            let (name, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = if name.is_empty() { file.to_owned() } else { file.with_file_name(name) };
            let path = path.canonicalize().unwrap_or(path);
            let text = fs::read_to_string(&path).unwrap_or_default();
            let heading = headings(&text).position(|line| anchor_of(line) == anchor);
            (twin(path), heading)
        };
        let mut links: Vec<_> = links(&page).map(target).collect();
        links.sort();
        let spans = prose(&page).flat_map(|line| line.split('`').skip(1).step_by(2));
        let is_command = |span: &&str| ["skua ", "mqadmin "].iter().any(|it| span.starts_with(it));
        let mut commands: Vec<_> = spans.filter(is_command).map(str::to_owned).collect();
        commands.sort();
        let is_row: Vec<_> = prose(&page).map(|line| line.starts_with('|')).collect();
        let tables = is_row.split(|is_row| !is_row).map(<[bool]>::len);
        let level = |line: &str| line.len() - line.trim_start_matches('#').len();
        Self {
            heading_levels: headings(&page).map(level).collect(),
            code_blocks: page.split("```").skip(1).step_by(2).map(str::to_owned).collect(),
            tables: tables.filter(|rows| *rows > 0).collect(),
            links,
            commands,
        }
    }
}

fn headings(page: &str) -> impl Iterator<Item = &str> {
    prose(page).filter(|line| line.starts_with('#'))
}

/// The Chinese twin of an English file, or the file itself if it is not translated.
fn in_chinese(file: PathBuf) -> PathBuf {
    let docs = root().join("docs");
    match file.strip_prefix(&docs) {
        Ok(name) if TRANSLATED.iter().any(|folder| name.starts_with(folder)) => {
            docs.join("zh").join(name)
        }
        _ => file,
    }
}

#[test]
fn each_chinese_page_is_in_step_with_its_english_page() {
    let docs = root().join("docs");
    let files = |folder: PathBuf| texts(&folder).into_iter().map(|(path, _)| path);
    let english: Vec<_> = TRANSLATED.iter().flat_map(|name| files(docs.join(name))).collect();
    let wanted: BTreeSet<_> = english.iter().cloned().map(in_chinese).collect();
    let found: BTreeSet<_> = files(docs.join("zh")).collect();
    let single: Vec<_> = wanted.symmetric_difference(&found).collect();
    assert!(single.is_empty(), "missing, or without an English file: {single:#?}");

    let readmes = [root().join("README.md"), root().join("README.zh.md")];
    // Each README links to the other one.
    let one_readme = |file: PathBuf| if file == readmes[1] { readmes[0].clone() } else { file };
    let pages = english.into_iter().filter(|file| is_page(file));
    let pairs = pages.map(|file| [file.clone(), in_chinese(file)]).chain([readmes.clone()]);
    for [english, chinese] in pairs {
        let wanted = Outline::of(&english, |file| in_chinese(one_readme(file)));
        let found = Outline::of(&chinese, one_readme);
        let name = chinese.display();
        assert_eq!(found.heading_levels, wanted.heading_levels, "the headings of {name}");
        assert_eq!(found.code_blocks, wanted.code_blocks, "the code blocks of {name}");
        assert_eq!(found.commands, wanted.commands, "the commands of {name}");
        assert_eq!(found.tables, wanted.tables, "the table rows of {name}");
        assert_eq!(found.links, wanted.links, "the links of {name}");
    }
}

#[test]
fn both_readmes_have_the_same_figures() {
    assert_eq!(benchmark_results("README.zh.md"), benchmark_results("README.md"));
}

#[test]
fn an_anchor_keeps_chinese_letters_and_drops_punctuation() {
    assert_eq!(anchor_of("## 从 RocketMQ 迁移，以及回退（可选）"), "从-rocketmq-迁移以及回退可选");
}

#[test]
fn the_files_that_the_pages_for_developers_name_exist() {
    for name in ["ARCHITECTURE.md", "CONTRIBUTING.md"] {
        let page = fs::read_to_string(root().join(name)).expect("the page");
        for path in page.split('`').filter(|text| text.starts_with("crates/")) {
            assert!(root().join(path).exists(), "{name} names {path}");
        }
    }
}
