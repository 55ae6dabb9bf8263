//! Which groups pop and which pull, by topic (Java: `MessageRequestModeManager`). The file is
//! `messageRequestMode.json`.

use std::sync::Mutex;

use skua_protocol::body::{DataVersion, MessageRequestModeConfig, MessageRequestModes};
use skua_protocol::json;
use skua_protocol::sync::lock;

use crate::files::{ConfigFile, LoadError, SaveError};
use crate::table_change::{CONFIGS_PER_RECORD_MAX, DirtyKeys, MetadataRecord, ReplicatedTable};
use crate::tables::quota::{TableEntry, TableQuotaError, TableWriter};

/// Name of the file under `config/`.
pub(crate) const REQUEST_MODE_FILE: &str = "messageRequestMode.json";

pub(crate) struct RequestModeTable {
    modes: Mutex<MessageRequestModes>,
    /// Locked after `modes`.
    journal: Mutex<DirtyKeys>,
    file: ConfigFile,
}

impl RequestModeTable {
    pub(crate) fn open(file: ConfigFile) -> Result<Self, LoadError> {
        let modes = file.load(json::from_trusted::<MessageRequestModes>)?.unwrap_or_default();
        Ok(Self { modes: Mutex::new(modes), journal: Mutex::default(), file })
    }

    pub(crate) fn get(&self, topic: &str, group: &str) -> Option<MessageRequestModeConfig> {
        lock(&self.modes).message_request_mode_map.get(topic)?.get(group).cloned()
    }

    /// Sets a group's mode.
    pub(crate) fn set(
        &self,
        mode: MessageRequestModeConfig,
        by: &TableWriter<'_>,
    ) -> Result<(), TableQuotaError> {
        {
            let (mut modes, name) = (lock(&self.modes), name(&mode.topic, &mode.consumer_group));
            by.admit(&[TableEntry::mode(&name)])?;
            lock(&self.journal).note(&name);
            let groups = modes.message_request_mode_map.entry(mode.topic.clone()).or_default();
            groups.insert(mode.consumer_group.clone(), mode);
        }
        self.file.note_change();
        Ok(())
    }

    /// Removes the modes for whose topic and group `is_gone` returns true.
    pub(crate) fn remove(&self, is_gone: impl Fn(&str, &str) -> bool) {
        let mut has_changed = false;
        lock(&self.modes).message_request_mode_map.retain(|topic, groups| {
            groups.retain(|group, _| {
                let is_gone = is_gone(topic, group);
                if is_gone {
                    lock(&self.journal).note(&name(topic, group));
                }
                has_changed |= is_gone;
                !is_gone
            });
            !groups.is_empty()
        });
        if has_changed {
            self.file.note_change();
        }
    }

    /// Makes this table equal to the master's.
    pub(crate) fn copy_from_master(&self, modes: MessageRequestModes) {
        {
            let mut own = lock(&self.modes);
            if *own == modes {
                return;
            }
            *own = modes;
        }
        self.file.note_change();
    }

    /// See [`ConfigFile::export`].
    pub(crate) fn export(&self) -> Result<(), SaveError> {
        self.file.export(|| self.encode())
    }

    /// The content of the file, and of the answer to request 402.
    pub(crate) fn encode(&self) -> Vec<u8> {
        json::to_vec(&*lock(&self.modes))
    }
}

/// The name of an entry in the log. It is JSON, because clients may send any characters.
fn name(topic: &str, group: &str) -> String {
    json::to_string(&[topic, group])
}

impl ReplicatedTable for RequestModeTable {
    fn note_entry(&self, name: &str) {
        lock(&self.journal).note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.journal).is_empty()
    }

    fn entry_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (topic, groups) in &lock(&self.modes).message_request_mode_map {
            names.extend(groups.keys().map(|group| name(topic, group)));
        }
        names
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let modes = &lock(&self.modes).message_request_mode_map;
        change.modes =
            lock(&self.journal).take(DataVersion::default(), CONFIGS_PER_RECORD_MAX, |name| {
                let [topic, group]: [String; 2] = serde_json::from_str(name).ok()?;
                modes.get(&topic)?.get(&group).cloned()
            });
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.journal).put_back(change.modes.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.modes.take() else { return };
        {
            let modes = &mut lock(&self.modes).message_request_mode_map;
            lock(&self.journal).replaced_by(&logged);
            if modes.is_empty() && logged.entries.is_empty() {
                return;
            }
            if logged.is_whole {
                modes.clear();
            }
            for (name, mode) in logged.entries {
                if let Some(mode) = mode {
                    let groups = modes.entry(mode.topic.clone()).or_default();
                    groups.insert(mode.consumer_group.clone(), mode);
                } else if let Ok([topic, group]) = serde_json::from_str::<[String; 2]>(&name)
                    && let Some(groups) = modes.get_mut(&topic)
                    && groups.remove(&group).is_some()
                    && groups.is_empty()
                {
                    modes.remove(&topic);
                }
            }
        }
        self.file.note_change();
    }
}
