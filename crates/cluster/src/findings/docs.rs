//! Makes the tables of findings in the help pages. `UPDATE=1` writes them.

use std::fmt::Write;

use super::Language::{self, Chinese, English};
use super::catalogue::ALL;
use super::template::fill;

/// Names stand for their values, as `GROUP` does in a usage line.
fn shown(template: &str, subject: &str) -> String {
    let value = |name: &str| match name {
        "n" => Some(("\0".to_owned(), false)),
        "of" | "name" => Some((subject.to_owned(), false)),
        _ => Some((name.to_uppercase(), false)),
    };
    let alternatives = template.replace("][skua", "]`, `[skua");
    fill(&alternatives, &value).expect("a template that closes its braces").replace(" \0", "")
}

fn table(language: Language) -> String {
    let at = language as usize;
    let head = ["| code | level | problem | what to do |", "| 代码 | 级别 | 问题 | 处理方法 |"][at];
    let mut text = format!("{head}\n|---|---|---|---|\n");
    for kind in ALL {
        let subject = format!("{:?}", kind.about).to_uppercase();
        let name =
            |level: &super::Severity| [level.name(), ["严重", "警告", "提示"][*level as usize]][at];
        let levels = Vec::from_iter(kind.levels.iter().map(name)).join([", ", "、"][at]);
        let mut advice = shown(kind.advice[at], &subject);
        for command in [kind.look, kind.cure].into_iter().filter(|it| !it.is_empty()) {
            let _ = write!(advice, "<br>`{}`", shown(command, &subject));
        }
        if !kind.only_if[at].is_empty() {
            let _ = write!(advice, " ({})", kind.only_if[at]);
        }
        // Only `start` and `help` are translated.
        let page = kind.help.trim_start_matches("docs/");
        let is_near =
            language == English || page.starts_with("help/") || page.starts_with("start/");
        let link =
            format!("[{}]({}{page})", kind.label[at], if is_near { "../" } else { "../../" });
        let _ = writeln!(text, "| `{}` | {levels} | {link} | {advice} |", kind.code);
    }
    text
}

#[test]
fn the_help_pages_list_the_catalogue() {
    for (language, folder) in [(English, "help"), (Chinese, "zh/help")] {
        let path = format!("{}/../../docs/{folder}/doctor.md", env!("CARGO_MANIFEST_DIR"));
        let (page, table) = (std::fs::read_to_string(&path).expect("the page"), table(language));
        let head = table.lines().next().expect("a head");
        let wanted = page.split(head).next().expect("text before the table").to_owned() + &table;
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &wanted).expect("written");
        } else {
            assert!(page == wanted, "{path} is out of date: UPDATE=1 cargo test -p skua-cluster");
        }
    }
}
