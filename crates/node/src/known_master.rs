//! Where this broker's master is.

use skua_config::Settings;
use tokio::sync::watch;

/// The addresses of this group's master, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterAddresses {
    /// The master's replication address.
    pub ha: Option<String>,
    /// The master's address for requests.
    pub address: Option<String>,
}

pub struct KnownMaster {
    pub addresses: watch::Sender<MasterAddresses>,
    /// The configuration has the master's replication address.
    fixed_ha: bool,
    /// An election decides who is master, so the name servers' answers do not count.
    is_elected: bool,
}

impl KnownMaster {
    pub fn new(settings: &Settings) -> Self {
        let ha = settings.store.ha_master_address.clone();
        Self {
            fixed_ha: ha.is_some(),
            addresses: watch::Sender::new(MasterAddresses { ha, address: None }),
            is_elected: settings.store.enable_dleger_commit_log
                || settings.broker.enable_controller_mode,
        }
    }

    /// Takes the master's addresses from a name server's answer. They are empty while there is no
    /// master.
    pub fn found(&self, ha: Option<&str>, address: Option<&str>) {
        if self.is_elected {
            return;
        }
        let given = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
        let (ha, address) = (given(ha), given(address));
        self.addresses.send_if_modified(|addresses| {
            let mut next = addresses.clone();
            if !self.fixed_ha && ha.is_some() {
                next.ha = ha;
            }
            if address.is_some() {
                next.address = address;
            }
            let changed = next != *addresses;
            *addresses = next;
            changed
        });
    }
}
