//! Writes `docs/reference/mqadmin.md` from the table of commands.

use crate::command::SubCommand;
use crate::commands::COMMANDS;

/// The fields of a command's answer, with `a.{b c}` written as `a.b` and `a.c`.
fn fields(command: &SubCommand) -> Vec<String> {
    let mut prefix = "";
    let mut fields = Vec::new();
    for word in command.answer.iter().flat_map(|part| part.split_whitespace()) {
        let (before, name) = word.split_once('{').unwrap_or((prefix, word));
        fields.push(format!("{before}{}", name.trim_end_matches('}')));
        prefix = if word.ends_with('}') { "" } else { before };
    }
    fields
}

/// The fields of `answer` that the table of commands does not list for `command`.
pub fn unlisted(command: &str, answer: &serde_json::Value) -> Vec<String> {
    let listed = COMMANDS
        .iter()
        .find(|known| known.name.eq_ignore_ascii_case(command))
        .map_or_else(Vec::new, |known| fields(known));
    let mut found = Vec::new();
    walk(answer, &mut Vec::new(), &listed, &mut found);
    found
}

fn walk(
    value: &serde_json::Value,
    path: &mut Vec<String>,
    listed: &[String],
    found: &mut Vec<String>,
) {
    use serde_json::Value;
    match value {
        Value::Array(items) => {
            path.push("[]".to_owned());
            items.iter().for_each(|item| walk(item, path, listed, found));
            path.pop();
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                path.push(name.clone());
                walk(field, path, listed, found);
                path.pop();
            }
        }
        _ if listed.iter().any(|listed| covers(listed, path)) => {}
        _ => found.push(path.join(".")),
    }
}

/// True if a field of the table (`list[].name`, `table.*`) describes this path in an answer. A `*`
/// at the end matches any number of names, elsewhere exactly one.
fn covers(listed: &str, path: &[String]) -> bool {
    let spelt = listed.replace("[]", ".[]");
    let parts: Vec<&str> = spelt.split('.').filter(|part| !part.is_empty()).collect();
    let whole = parts.last() == Some(&"*");
    (parts.len() == path.len() || whole && parts.len() <= path.len())
        && parts.iter().zip(path).all(|(part, name)| *part == "*" || part == name)
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;
    use crate::mqadmin::help;
    use crate::options::{CommandSyntax, SKUA_OPTIONS};

    const PAGE_INTRODUCTION: &str = "\
# mqadmin

This page lists every command of `mqadmin` with its options and the fields of its JSON answer.

Names, options and printed columns are those of RocketMQ 5.5.0's `mqadmin`. All commands work with Java's name server and broker too. Every command has these options in addition:

| option | what it does |
|---|---|
";

    const PAGE_MIDDLE_TEXT: &str = "
Exit status: 0 if the command succeeded; 1 if it failed, with the cause and the address in one line on the error output; 2 if the command line is wrong, or if Skua does not have the feature.

The name servers come from `-n`, else from the environment variable `NAMESRV_ADDR` or a [context](command-line.md#contexts), else from the file with default options. Without all of these, the name server is `127.0.0.1:9876`. The path of that file is `$SKUA_MQADMIN_CONF`, else `~/.config/skua/mqadmin.conf`, else `/etc/skua/mqadmin.conf`:

```
namesrvAddr=192.168.0.1:9876;192.168.0.2:9876
timeoutSeconds=5
json=false
```

A dry run (`--dry-run`) sends only requests that read. It prints each request that would change something, for example `would send DELETE_TOPIC_IN_BROKER to 192.168.0.1:10911: topic=TopicTest`.

`skua completion bash` (or `zsh`, `fish`) prints a script that completes commands, options, topics and groups in a shell.

With `--json` every answer is one line with one JSON value; a command that does several things prints several lines. The fields listed here keep their names in later versions, and new fields may be added. `list[].name` is a field of each element of a list. `*` stands for a name that is data, such as a topic or a key.

";

    fn page() -> String {
        let mut page = PAGE_INTRODUCTION.to_owned();
        for opt in &SKUA_OPTIONS {
            let value = if opt.takes_value { " SECONDS" } else { "" };
            // Writing to a String cannot fail.
            let _ = writeln!(page, "| `--{}{value}` | {} |", opt.long, opt.help);
        }
        page.push_str(PAGE_MIDDLE_TEXT);
        for command in COMMANDS {
            let _ = writeln!(page, "## {}\n\n{}\n", command.name, command.about);
            let usage = help::usage(command.name, &CommandSyntax::new(command.options));
            let example = format!("mqadmin {} {}", command.name, command.example);
            let _ = writeln!(page, "```\n{usage}```\n\nExample: `{}`\n", example.trim_end());
            if command.answer.is_empty() {
                page.push_str(
                    "Skua does not have this feature: the command prints the reason.\n\n",
                );
                continue;
            }
            let fields = fields(command).into_iter().map(|field| format!("`{field}`"));
            let fields: Vec<String> = fields.collect();
            let _ = writeln!(page, "JSON: {}\n", fields.join(", "));
        }
        page.truncate(page.trim_end().len());
        page.push('\n');
        page
    }

    #[test]
    fn a_field_that_is_not_listed_is_found() {
        let answer = serde_json::json!({"addr": "a", "table": {"x": 1}, "new": {"deep": [1]}});
        assert_eq!(unlisted("brokerStatus", &answer), ["new.deep.[]"]);
        let lists = serde_json::json!([{"topic": "T", "new": 1}]);
        assert_eq!(unlisted("topicList", &lists), ["[].new"]);
    }

    #[test]
    fn the_page_of_commands_is_up_to_date() {
        let page = page();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/mqadmin.md");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &page).expect("the page can be written");
        }
        let found = std::fs::read_to_string(path).unwrap_or_default();
        assert!(found == page, "docs/reference/mqadmin.md is stale: run this test with UPDATE=1");
    }
}
