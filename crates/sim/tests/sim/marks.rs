//! The long search. It fails if its histories never reach a coverage mark of the product.
//!
//! `unreached_marks.txt` lists the exceptions, and says what the simulated world lacks for each.

use std::collections::BTreeSet;
use std::sync::Mutex;

use skua_coverage::{MARKS, Mark};

use crate::{drain, seeds};

const SEEDS: u64 = 60_000;
/// The histories of `seeds` undo each drain, so these are needed for its last steps.
const DRAIN_SEEDS: u64 = 1000;
const EXCEPTIONS: &str = include_str!("unreached_marks.txt");

/// The file of a mark, and the start of its last text. It has no line number, because these change often.
fn name(mark: &Mark) -> String {
    let text = mark.text.rsplit('"').nth(1).unwrap_or(mark.text);
    let words = Vec::from_iter(text.split_whitespace().take(12));
    format!("{}: {}", mark.file.trim_start_matches("crates/"), words.join(" "))
}

fn exceptions() -> BTreeSet<&'static str> {
    EXCEPTIONS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

/// Prints each mark once, when a search has reached it. The seed is exact only with `THREADS=1`.
#[derive(Default)]
pub(crate) struct MarkReport(Mutex<BTreeSet<(&'static str, u32)>>);

impl MarkReport {
    pub(crate) fn print_new(&self, seed: u64) {
        let mut printed = self.0.lock().expect("nothing panics with it");
        for mark in MARKS.iter().filter(|it| it.is_reached() && printed.insert((it.file, it.line)))
        {
            println!("seed {seed} reaches line {} of {}", mark.line, name(mark));
        }
    }
}

#[test]
#[ignore = "takes hours; `./test seeds` runs it"]
fn the_long_search_reaches_every_mark() {
    seeds::search(SEEDS);
    drain::search(DRAIN_SEEDS);
    let (exceptions, mut missed) = (exceptions(), BTreeSet::new());
    for mark in MARKS.iter() {
        let name = name(mark);
        if mark.is_reached() && exceptions.contains(&*name) {
            println!("this exception may no longer be needed: {name}");
        } else if !mark.is_reached() && !exceptions.contains(&*name) {
            missed.insert(format!("line {} of {name}\n", mark.line));
        }
    }
    let reached = MARKS.iter().filter(|mark| mark.is_reached()).count();
    println!("{reached} of {} marks are reached", MARKS.len());
    assert!(reached > 0, "this build has no marks; use the profile `seeds`");
    assert!(missed.is_empty(), "no history reaches these marks:\n{}", String::from_iter(missed));
}

#[test]
fn each_exception_names_a_mark() {
    let mut unknown = exceptions();
    MARKS.iter().for_each(|mark| _ = unknown.remove(&*name(mark)));
    assert!(
        unknown.is_empty(),
        "remove or correct these lines of unreached_marks.txt: {unknown:#?}"
    );
}
