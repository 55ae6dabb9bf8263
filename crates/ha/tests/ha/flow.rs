//! Flow control (`haFlowControlEnable`, `maxHaTransferByteInSecond`): the master sends the
//! configured bytes per second, not more and not less, even if the clock changes.

use skua_ha::{AdmissionPolicy, LogRange, MasterAction, MasterLink, MasterLinkOptions};
use skua_protocol::Millis;

const LIMIT: u64 = 10_000;
const LOG: LogRange = LogRange { min: 0, end: 100_001 };
const START: Millis = Millis(1_700_000_000_000);

fn link() -> MasterLink {
    let rules = MasterLinkOptions {
        batch: 700,
        heartbeat_ms: 500,
        housekeeping_ms: 1 << 40,
        bytes_per_second: Some(LIMIT),
        group: 1,
        file_size: 1 << 20,
        admits: AdmissionPolicy::Anyone,
    };
    let mut link = MasterLink::new(rules, 0, START);
    link.received(&1_i64.to_be_bytes(), LOG, START);
    link
}

/// The bytes that are sent now, and when more may follow.
fn sent(link: &mut MasterLink, now: Millis) -> (u64, Millis) {
    let mut bytes = 0;
    loop {
        match link.act(LOG, now) {
            MasterAction::Transfer { len, .. } => bytes += len as u64,
            MasterAction::Write(_) => {}
            MasterAction::Wait(until) => return (bytes, until),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_second_has_so_many_bytes_and_all_of_them() {
    let (mut link, mut now) = (link(), START);
    let mut seconds = Vec::new();
    while link.sent() < LOG.end {
        let (bytes, until) = sent(&mut link, now);
        assert!(until > now, "it does not spin");
        if bytes > 0 {
            seconds.push((now, bytes));
        }
        now = until;
    }
    assert!(seconds.iter().all(|(_, bytes)| *bytes <= LIMIT), "{seconds:?}");
    assert!(seconds.windows(2).all(|two| two[1].0.since(two[0].0) >= 1000), "{seconds:?}");
    assert!(seconds.len() == 10 && now.since(START) <= 10_500, "no slower: {seconds:?}");
}
