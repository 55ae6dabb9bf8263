//! Expressions, files and requests that only a broken or hostile sender would send.

#[path = "hostile/targets.rs"]
#[allow(unreachable_pub, reason = "the crate in `fuzz/` exports this module")]
mod targets;

use std::collections::BTreeSet;

use proptest::prelude::*;

const TOKENS: &[&str] = &[
    "NOT",
    "and",
    "OR",
    "BETWEEN",
    "IN",
    "IS",
    "NULL",
    "TRUE",
    "FALSE",
    "CONTAINS",
    "STARTSWITH",
    "ENDSWITH",
    "a",
    "b",
    "_x",
    "$",
    "1",
    "0",
    "007",
    "1L",
    "2.5",
    "5.",
    ".5e-3",
    "1e999",
    "9223372036854775808",
    "'x'",
    "''",
    "'it''s'",
    "'",
    "=",
    "<>",
    "<",
    "<=",
    ">",
    ">=",
    "(",
    ")",
    ",",
    "+",
    "-",
    "--",
    "/*",
    "*/",
    "\n",
    "é",
    ".",
    "\0a\u{1}1\u{2}b\u{1}0x1p3\u{2}",
];

const FILE: &str = include_str!("../src/sql92/fixtures/consumerFilter.json");

const NUMBERS: &str =
    "[-+ ]{0,2}(0x)?[0-9a-fA-F]{0,20}[.]?[0-9a-f]{0,20}([pPeE][-+]?[0-9]{1,12})?[fd ]?";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn no_soup_of_tokens_panics(
        tokens in prop::collection::vec(prop::sample::select(TOKENS), 0..40),
        blank in prop::sample::select(&["", " ", "\n", "/**/"][..]),
    ) {
        targets::sql92(tokens.join(blank).as_bytes());
    }

    #[test]
    fn no_text_panics(text in any::<String>(), properties in any::<Vec<u8>>()) {
        targets::sql92(&[text.as_bytes(), &[0], &properties].concat());
    }

    #[test]
    fn no_value_of_a_property_panics(value in NUMBERS) {
        for expression in ["a > 1", "a < 3000000000", "a >= 1.5", "a = TRUE", "a > b"] {
            let data = format!("{expression}\0a\u{1}{value}\u{2}b\u{1}{value}");
            targets::sql92(data.as_bytes());
        }
    }

    #[test]
    fn no_broken_file_panics(
        at in 0..FILE.len(),
        len in 0..40usize,
        with in prop::sample::select(
            &["", "0", "-1", "null", "{", "[]", "\"", "9223372036854775808"][..]
        ),
    ) {
        let end = (at + len).min(FILE.len());
        targets::consumer_filters(format!("{}{with}{}", &FILE[..at], &FILE[end..]).as_bytes());
    }
}

fn random_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut dice = skua_seeds::Random(seed);
    (0..len).map(|_| dice.number() as u8).collect()
}

#[test]
fn no_sequence_of_requests_with_extreme_values_ends_a_broker_or_costs_much() {
    skua_seeds::each(150, |seed| targets::requests(&random_bytes(seed, 300)));
}

#[test]
fn no_sequence_of_grpc_calls_with_extreme_values_ends_a_broker_or_costs_much() {
    const SEEDS: u64 = 50;
    let runs = skua_seeds::each(SEEDS, |seed| targets::grpc_requests(&random_bytes(seed, 3000)));
    if runs.len() as u64 >= SEEDS {
        // Calls that are all refused would test little.
        let reached: BTreeSet<_> = runs.into_iter().flatten().collect();
        let events =
            ["dead letter", "delayed message", "lite message", "retry", "transaction check"];
        let (found, methods): (Vec<_>, Vec<_>) =
            reached.into_iter().partition(|name| events.contains(name));
        assert_eq!((found, methods.len()), (events.to_vec(), 17), "{methods:?}");
    }
}

/// Long runs of the fuzz targets found these inputs. Each made a subtraction of offsets overflow.
#[test]
fn inputs_of_earlier_findings_do_no_harm() {
    targets::requests(include_bytes!("hostile/found/static_topic_offset.bin"));
    targets::grpc_requests(include_bytes!("hostile/found/grpc_pull_offset.bin"));
}
