//! Runs the same command lines with Java's mqadmin and with Skua's, on a Java cluster and on a Skua
//! cluster. The outputs must be the same except for times. Normal runs compare a few common lines;
//! `MQADMIN_ALL=1` compares all. `UPDATE=1` writes the results to `docs/inside/mqadmin-matrix.md`.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use skua_interop::golden::{
    COMMANDS, Difference, Line, NOT_RUN, SampleCluster, comparable, known_difference,
};
use skua_interop::{Admin, CommandOutput, Kind};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/inside/mqadmin-matrix.md");

/// The result of a command with one tool and one server, in one or two words.
fn ended(tool: &str, told: &CommandOutput) -> String {
    let text = format!("{}\n{}", told.out, told.err);
    let code = text.split("CODE: ").nth(1).and_then(|rest| rest.split_whitespace().next());
    let failed = match tool {
        "Skua" => told.status != 0,
        // Java's tool exits with 0 even after an exception, and prints a stack trace.
        _ => told.err.contains("\tat ") || told.out.contains("\tat "),
    };
    match (failed, code) {
        (false, _) => "works".to_owned(),
        (true, Some(code)) => format!("code {code}"),
        (true, None) if told.status == 2 => "not served".to_owned(),
        (true, None) => "fails".to_owned(),
    }
}

/// The results of one command line on one cluster.
struct Compared {
    /// The result of Java's tool, then that of Skua's.
    ended: [String; 2],
    took: [Duration; 2],
    same: bool,
    /// Both outputs, to print after a failure.
    shown: String,
}

/// Runs `lines` with both tools on a cluster of this kind.
fn compare(kind: Kind, lines: &[&'static Line]) -> Vec<Compared> {
    let (mut java, mut skua) = (Admin::java(), Admin::Skua);
    let mut place = SampleCluster::start(kind);
    let compared = lines.iter().map(|line| {
        let arguments = place.arguments(line);
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let [of_java, of_skua] = [&mut java, &mut skua].map(|admin| admin.run(&arguments));
        Compared {
            ended: [ended("Java", &of_java), ended("Skua", &of_skua)],
            took: [of_java.took, of_skua.took],
            same: comparable(line.text, &of_java.out) == comparable(line.text, &of_skua.out),
            shown: format!(
                "{} on {kind:?}\n--- Java\n{}{}\n--- Skua\n{}{}",
                arguments.join(" "),
                of_java.out,
                of_java.err.lines().take(12).collect::<Vec<_>>().join("\n"),
                of_skua.out,
                of_skua.err
            ),
        }
    });
    let compared = compared.collect();
    place.stop();
    compared
}

/// Compares all lines with `MQADMIN_ALL=1` or `UPDATE=1`, which takes two minutes, and otherwise
/// the common ones.
#[test]
fn both_tools_print_the_same_on_both_clusters() {
    let is_set = |name| std::env::var_os(name).is_some();
    let all = is_set("MQADMIN_ALL") || is_set("UPDATE");
    let lines: Vec<&'static Line> = COMMANDS.iter().filter(|line| all || line.usual).collect();
    let begun = Instant::now();
    let (on_java, on_skua) = std::thread::scope(|scope| {
        let java = scope.spawn(|| compare(Kind::Java, &lines));
        let skua = compare(Kind::Skua, &lines);
        (java.join().expect("compared"), skua)
    });
    let both = || on_java.iter().chain(&on_skua);
    let sum = |tool: usize| both().map(|one| one.took[tool]).sum::<Duration>();
    eprintln!(
        "{} command lines on two clusters: Java {:?}, Skua {:?}, with the clusters {:?}",
        lines.len(),
        sum(0),
        sum(1),
        begun.elapsed()
    );
    let mut different = Vec::new();
    let mut rows = Vec::new();
    for ((line, on_java), on_skua) in lines.iter().zip(&on_java).zip(&on_skua) {
        for (compared, is_java) in [(on_java, true), (on_skua, false)] {
            if !compared.same && known_difference(line.text, is_java).is_none() {
                different.push(compared.shown.as_str());
            }
        }
        let cells = [on_java, on_skua].map(|one| one.ended.clone()).concat();
        rows.push((line.text, cells, on_java.same && on_skua.same));
    }
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n=====\n"));
    if !all {
        return;
    }
    let page = page(&rows);
    if is_set("UPDATE") {
        std::fs::write(PAGE, &page).expect("the page can be written");
    }
    let found = std::fs::read_to_string(Path::new(PAGE)).unwrap_or_default();
    assert!(found == page, "docs/inside/mqadmin-matrix.md is stale: run this test with UPDATE=1");
}

fn page(rows: &[(&'static str, Vec<String>, bool)]) -> String {
    let mut page = String::from(
        "# mqadmin compatibility\n\n\
         This page is for people who use RocketMQ's mqadmin with Skua, or Skua's mqadmin with RocketMQ. It shows which command works with which server.\n\n\
         `code N` means that the server refused the request. `same` means that both tools printed the same, except for times, rates, ids and the order of hash tables.\n\n\
         | command line | Java tool, Java server | Skua tool, Java server | Java tool, Skua server | Skua tool, Skua server | output |\n|---|---|---|---|---|---|\n",
    );
    for (text, cells, same) in rows {
        let [java_java, skua_java, java_skua, skua_skua] = &cells[..] else {
            unreachable!("two tools on two clusters")
        };
        let output = match (same, known_difference(text, true).or(known_difference(text, false))) {
            (true, _) => "same".to_owned(),
            (false, Some(Difference { why, .. })) => format!("differs: {why}"),
            (false, None) => "differs".to_owned(),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(
            page,
            "| `{text}` | {java_java} | {skua_java} | {java_skua} | {skua_skua} | {output} |"
        );
    }
    page.push_str("\nNot run side by side:\n\n| command | why |\n|---|---|\n");
    for (command, why) in NOT_RUN {
        let _ = writeln!(page, "| `{command}` | {why} |");
    }
    page
}
