//! The table in a store.

use std::sync::Arc;

use skua_controller::{BrokerSet, BrokerSetChange, BrokerSetTable, ControllerLog};
use skua_protocol::Millis;
use skua_store::{RealDisk, Store};

#[test]
fn the_log_stays_small_and_keeps_rows_that_never_change() {
    let folder = tempfile::tempdir().expect("a folder");
    // A time after that of the files.
    let mut now = Millis(1 << 43);
    let mut table = BrokerSetTable::new();
    for start in 0..4 {
        let store =
            Store::open(ControllerLog::store_options(folder.path()), Arc::new(RealDisk), now);
        let store = Arc::new(store.expect("a store"));
        ControllerLog::delete_old_files(&store);
        let (mut log, found) = ControllerLog::open(store.clone()).expect("a whole log");
        assert!(found == table, "at start {start}");
        for nth in 0..100 {
            let name =
                if nth == 0 { format!("quiet-{start}") } else { format!("busy-{}", nth % 3) };
            let set = BrokerSet {
                cluster: "c".repeat(20_000),
                master_epoch: nth,
                ..BrokerSet::default()
            };
            let set = Some(set).filter(|_| nth % 7 != 1);
            table.remove(&name);
            table.extend(set.clone().map(|set| (name.clone(), set)));
            let change = BrokerSetChange { name, set, is_election: false, notify: Vec::new() };
            log.append(&[change], &table, now).expect("space");
            store.dispatch_inline();
            now = now.plus(20_000);
            store.files_due(now);
        }
        assert!(store.appended().0 - store.min_physical_offset().0 < 3 << 20);
        store.close().expect("closed");
    }
}
