use super::*;
use crate::files::tests::memory_files;
use crate::test_broker::TestBroker;

const NOW: Millis = Millis(1_000);

fn open(files: &skua_store::ConfigFiles) -> TopicTable {
    let file = ConfigFile::new(files.clone(), "topics.json");
    let table = TopicTable::new(file, &TestBroker::new().broker.settings(), None, NOW);
    table.load().expect("readable");
    table
}

fn asked(topic: &str, queues: i32) -> AutoCreateTopic<'_> {
    AutoCreateTopic { topic, template: AUTO_CREATE_TOPIC, queues, sys_flag: 0, message_type: None }
}

#[test]
fn the_systems_topics_are_those_a_java_broker_registers() {
    let body = include_str!("../../tests/fixtures/register_broker_topics.json");
    let java: TopicConfigSerializeWrapper =
        json::from_slice(body.as_bytes()).expect("recorded from Java");
    let ours = open(&memory_files()).snapshot();
    assert_eq!(ours.topic_config_table, java.topic_config_table);
}

#[test]
fn a_topic_made_by_its_first_send_inherits_and_is_exported() {
    let files = memory_files();
    let table = open(&files);
    let (topic, made) = table
        .auto_create(asked("T", 4), true, &TableWriter::BROKER, NOW)
        .expect("saved")
        .expect("made");
    assert!(made);
    assert_eq!(topic.config, TopicConfig::new("T", 4, 6));
    let (topic, made) = table
        .auto_create(asked("U", 100), true, &TableWriter::BROKER, NOW)
        .expect("saved")
        .expect("made");
    assert!(made);
    assert_eq!(topic.config.write_queue_nums, 8, "no more queues than the template has");
    let (_, made) = table
        .auto_create(asked("T", 1), true, &TableWriter::BROKER, NOW)
        .expect("saved")
        .expect("there");
    assert!(!made);
    table.export().expect("memory");
    assert!(open(&files).contains("T"));
}

#[test]
fn nothing_is_inherited_where_that_is_not_allowed() {
    let table = open(&memory_files());
    let none = |asked, enabled| {
        table.auto_create(asked, enabled, &TableWriter::BROKER, NOW).expect("no file").is_none()
    };
    assert!(none(asked("T", 4), false));
    assert!(none(AutoCreateTopic { template: "BenchmarkTest", ..asked("T", 4) }, true));
    assert!(none(AutoCreateTopic { template: "NoSuchTopic", ..asked("T", 4) }, true));
    assert!(!table.contains("T"));
}

#[test]
fn changes_are_told_once_and_carry_the_version() {
    let table = open(&memory_files());
    let before = table.version();
    table.auto_create(asked("T", 4), true, &TableWriter::BROKER, Millis(2_000)).expect("saved");
    let (version, topics) = table.take_unregistered();
    let topics = topics.expect("not all have changed");
    assert_eq!(version.counter, before.counter + 1);
    assert_eq!(version.timestamp, 2_000);
    assert_eq!(topics.len(), 1);
    assert_eq!(topics[0].config.topic_name, "T");
    assert!(table.take_unregistered().1.is_some_and(|topics| topics.is_empty()));
}

#[test]
fn an_update_with_one_bad_attribute_changes_nothing() {
    let table = open(&memory_files());
    let bad = TopicConfig {
        attributes: [("+nonsense".to_owned(), "1".to_owned())].into(),
        ..TopicConfig::new("U", 1, 6)
    };
    assert!(
        table.update(vec![TopicConfig::new("T", 1, 6), bad], &TableWriter::BROKER, NOW).is_err()
    );
    assert!(!table.contains("T") && !table.contains("U"));
}

#[test]
fn attributes_are_kept_over_updates_that_do_not_name_them() {
    let table = open(&memory_files());
    let with = TopicConfig {
        attributes: [("+message.type".to_owned(), "DELAY".to_owned())].into(),
        ..TopicConfig::new("T", 4, 6)
    };
    table.update(vec![with], &TableWriter::BROKER, NOW).expect("known");
    table.update(vec![TopicConfig::new("T", 8, 6)], &TableWriter::BROKER, NOW).expect("plain");
    let topic = table.get("T").expect("made");
    assert_eq!(topic.config.write_queue_nums, 8);
    assert_eq!(topic.config.attributes["message.type"], "DELAY");
}

#[test]
fn the_file_is_javas_and_survives_a_restart() {
    let files = memory_files();
    let table = open(&files);
    table
        .update(vec![TopicConfig::new("T", 2, 4)], &TableWriter::BROKER, Millis(5))
        .expect("saved");
    table.export().expect("memory");
    let text = files.read("topics.json").expect("memory").expect("written");
    let text = String::from_utf8(text).expect("JSON");
    assert!(
        text.starts_with("{\"dataVersion\":{\"counter\":1,\"stateVersion\":0,\"timestamp\":5},")
    );
    let again = open(&files);
    assert_eq!(again.get("T").expect("kept").config, TopicConfig::new("T", 2, 4));
    assert_eq!(again.version(), table.version());
    again.remove("T", NOW).expect("saved");
    again.export().expect("memory");
    assert!(!open(&files).contains("T"));
}

#[test]
fn a_stored_topic_of_billions_of_queues_has_as_many_as_a_topic_may() {
    let files = memory_files();
    let wide = r#"{"topicConfigTable":{"Wide":{"topicName":"Wide","perm":6,
        "readQueueNums":2147483647,"writeQueueNums":2147483647}}}"#;
    files.write("topics.json", wide.as_bytes()).expect("written");
    let table = open(&files);
    assert_eq!(table.get("Wide").expect("there").config.read_queue_nums, QueueCount::MAX);
    let again = TopicConfig::new("Wide", QueueCount::MAX + 1, 6);
    let refused =
        table.update(vec![again], &TableWriter::BROKER, NOW).expect_err("too many queues");
    assert_eq!(refused.to_string(), "readQueueNums cannot be 4097, accepted: at most 4096");
}
