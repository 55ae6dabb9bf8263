//! Reads and adds topics in `config/topics.json`, and keeps all other fields unchanged.

use serde_json::{Map, Value, json};
use skua_protocol::body::TopicConfig;
use skua_protocol::json::from_trusted;
use skua_store::ConfigFiles;

use crate::StoreToolError;

pub(crate) const TOPICS_FILE: &str = "topics.json";
const TOPIC_TABLE_KEY: &str = "topicConfigTable";

/// The topic's entry, if the table has one.
pub(crate) fn entry(table: &[u8], topic: &str) -> Option<Value> {
    let table: Value = from_trusted(table).ok()?;
    table.get(TOPIC_TABLE_KEY)?.get(topic).cloned()
}

/// True if the JSON is a table of topics.
pub(crate) fn is_table(table: &[u8]) -> bool {
    from_trusted::<Value>(table)
        .is_ok_and(|table| table.get(TOPIC_TABLE_KEY).is_some_and(Value::is_object))
}

/// True if a topic's entry says that its queues are of the batch type.
pub(crate) fn has_batch_queues(entry: &Value) -> bool {
    let config = serde_json::from_value::<TopicConfig>(entry.clone());
    config.is_ok_and(|config| config.has_batch_queues())
}

/// Adds the topic if it does not exist. Returns true if it was added.
pub(crate) fn add(
    files: &ConfigFiles,
    topic: &str,
    like: Option<&Value>,
    queues: u32,
) -> Result<bool, StoreToolError> {
    let content = files.read(TOPICS_FILE)?.unwrap_or_default();
    let mut table: Value = if content.is_empty() {
        json!({})
    } else {
        from_trusted(&content)
            .map_err(|why| StoreToolError::Usage(format!("config/{TOPICS_FILE}: {why}")))?
    };
    let broken = || StoreToolError::Usage(format!("config/{TOPICS_FILE} is not a table of topics"));
    let root = table.as_object_mut().ok_or_else(broken)?;
    let topics = root.entry(TOPIC_TABLE_KEY).or_insert_with(|| Value::Object(Map::new()));
    let topics = topics.as_object_mut().ok_or_else(broken)?;
    if topics.contains_key(topic) {
        return Ok(false);
    }
    let mut entry = like.cloned().unwrap_or_else(
        || json!({"order": false, "perm": 6, "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0}),
    );
    let fields = entry.as_object_mut().ok_or_else(broken)?;
    fields.insert("topicName".to_owned(), json!(topic));
    for key in ["readQueueNums", "writeQueueNums"] {
        let before = fields.get(key).and_then(Value::as_u64).unwrap_or(0);
        fields.insert(key.to_owned(), json!(before.max(u64::from(queues))));
    }
    topics.insert(topic.to_owned(), entry);
    let text = serde_json::to_vec_pretty(&table).map_err(std::io::Error::from)?;
    files.write(TOPICS_FILE, &text)?;
    Ok(true)
}
