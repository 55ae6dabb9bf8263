//! Checks the table of request codes in docs/reference/compatibility.md. With UPDATE=1 the test writes the
//! table; the last column is written by hand and kept.

use std::collections::BTreeMap;

use skua_protocol::RequestCode;
use skua_protocol::request_code::ServerKind;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/compatibility.md");
const HEAD: &str = "| code | name | served by | notes |\n|---|---|---|---|\n";
const END: &str = "\n<!-- end of the request codes -->";

#[test]
fn the_table_of_request_codes_says_what_is_served() {
    let page = std::fs::read_to_string(PAGE).expect("docs/reference/compatibility.md");
    let start = page.find(HEAD).expect("the table's head") + HEAD.len();
    let end = page.find(END).expect("the table's end");
    let notes: BTreeMap<&str, &str> = page[start..end]
        .lines()
        .filter_map(|row| {
            let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
            let [code, _, _, note] = cells[..] else { return None };
            Some((code, note))
        })
        .collect();
    let mut table = String::new();
    for code in RequestCode::ALL {
        let number = (*code as i32).to_string();
        let by = match code.server() {
            ServerKind::Broker => "broker",
            ServerKind::NameServer => "name server",
            ServerKind::Controller => "controller",
            ServerKind::Client | ServerKind::Container | ServerKind::Nobody => "–",
        };
        let note = notes.get(number.as_str()).unwrap_or(&"");
        table.push_str(&format!("| {number} | {} | {by} | {note} |\n", code.name()));
    }
    let expected = format!("{}{table}{}", &page[..start], &page[end..]);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(PAGE, &expected).expect("the page can be written");
    }
    let found = std::fs::read_to_string(PAGE).expect("docs/reference/compatibility.md");
    assert!(
        found == expected,
        "docs/reference/compatibility.md is stale: run this test with UPDATE=1"
    );
}
