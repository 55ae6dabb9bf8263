//! `skua doctor`: examines a cluster from outside, and prints problems and how to solve them.
//!
//! [`gather`] collects [`facts`] and [`rules`] check them. The rules use neither sockets nor
//! clocks.

pub(crate) mod facts;
pub(crate) mod gather;
pub(crate) mod rules;
pub mod support;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;

use crate::client::split_addresses;
pub use gather::get as http_get;
use rules::{Bounds, Finding, Level};

/// Examine a cluster from outside: print problems and how to solve them.
///
/// Exit status: 0 if there is no problem (notes may be printed), 1 if there is one, 2 for wrong
/// usage.
#[derive(Debug, Parser)]
pub struct Args {
    /// All name servers, `host:port` separated by `;`, so that their answers can be compared.
    #[arg(
        short = 'n',
        long = "namesrvAddr",
        alias = "namesrv",
        env = "NAMESRV_ADDR",
        default_value = "127.0.0.1:9876"
    )]
    namesrv: String,
    /// A broker.conf to check, as the broker checks it at its start; may be given several times.
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Print findings as one line of JSON.
    #[arg(long)]
    json: bool,
    /// Longest wait for one answer, in seconds.
    #[arg(long, default_value = "3", value_parser = crate::mqadmin::defaults::seconds_or_why)]
    timeout: Duration,
    /// Lag in messages above which a consumer group is reported.
    #[arg(long, value_name = "MESSAGES", default_value_t = Bounds::default().lag_messages)]
    lag_max: i64,
    /// Largest allowed difference between a broker's clock and this machine's, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = Bounds::default().clock_ms)]
    clock_max: i64,
    /// Check only the files of -c; connect to no server.
    #[arg(long, requires = "config")]
    offline: bool,
}

/// The JSON answer.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report<'a> {
    healthy: bool,
    name_servers: usize,
    brokers: usize,
    findings: &'a [Finding],
}

pub fn run(args: &Args) -> ExitCode {
    let asked = if args.offline { Vec::new() } else { split_addresses(&args.namesrv) };
    if asked.is_empty() && !args.offline {
        return crate::fail("doctor", "no name server address: give -n HOST:PORT", 2);
    }
    let collected = crate::block_on(async {
        Ok::<_, crate::failure::Failure>(gather::facts(asked, &args.config, args.timeout).await)
    });
    let facts = match collected {
        Ok(facts) => facts,
        Err(failure) => return crate::fail("doctor", &failure.to_string(), 1),
    };
    let bounds = Bounds { lag_messages: args.lag_max, clock_ms: args.clock_max };
    let findings = rules::examine(&facts, &bounds);
    let healthy = findings.iter().all(|finding| finding.level == Level::Note);
    let report = Report {
        healthy,
        name_servers: facts.name_servers.len(),
        brokers: facts.brokers.len(),
        findings: &findings,
    };
    let text = if args.json {
        serde_json::to_string(&report).map(|text| text + "\n")
    } else {
        Ok(text(&report))
    };
    match text {
        Ok(text) => {
            crate::say(&text);
            ExitCode::from(u8::from(!healthy))
        }
        Err(cause) => crate::fail("doctor", &format!("cannot write the answer: {cause}"), 1),
    }
}

fn text(report: &Report<'_>) -> String {
    let mut text = String::new();
    let findings = rules::merged(report.findings);
    for Finding { level, code, of, what, advice } in &findings {
        text.push_str(&format!("{level:<8} {code}  {of}: {what}\n         → {advice}\n"));
    }
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    let (servers, brokers) = (report.name_servers, report.brokers);
    let looked = format!(
        "{servers} name server{} and {brokers} broker{} looked at",
        plural(servers),
        plural(brokers)
    );
    let notes = findings.iter().filter(|finding| finding.level == Level::Note).count();
    let counted = |count: usize, what: &str| match count {
        0 => format!("no {what}s"),
        _ => format!("{count} {what}{}", plural(count)),
    };
    let problems = counted(findings.len() - notes, "problem");
    text + &format!("{looked}: {problems}, {}.\n", counted(notes, "note"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_notes_are_printed_once_and_counted() {
        let findings = ["a:0", "b:0"].map(|of| Finding {
            level: Level::Note,
            code: "descriptors",
            of: of.into(),
            what: "few files".into(),
            advice: "raise LimitNOFILE".into(),
        });
        let text =
            text(&Report { healthy: true, name_servers: 1, brokers: 2, findings: &findings });
        assert!(text.contains("a:0, b:0: few files"), "{text}");
        assert!(text.ends_with("no problems, 1 note.\n"), "{text}");
    }
}
