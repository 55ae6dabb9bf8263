use super::*;

fn mistake(text: &str) -> String {
    Manifest::parse(text).err().expect("a mistake").to_string()
}

#[test]
fn every_setting_is_written_as_it_was_read() {
    let text = r#"topics:
  - name: "007"
    queues: 8
  - name: "no"
    queues: 4
    writeQueues: 2
    type: fifo
    access: read
    order: true
    attributes: {reserve.time: "5"}
    inherit: true
    filterType: MULTI_TAG
    sysFlag: 1
  - name: "no"
    brokers: ["1", b]
    queues: 0
groups:
  - name: "%a|b"
    cluster: east
    enabled: false
    ordered: true
    retries: 3
    retryQueues: 2
    retryPolicy: {initialMillis: 1, maxMillis: 9, multiplier: 3}
    broadcast: false
    consumeFromMin: false
    consumeTimeoutMinutes: 1
    brokerId: 1
    brokerIdWhenSlow: 2
    notifyConsumers: false
    sysFlag: 1
    attributes: {priority.factor: "7"}
    subscriptions:
      - {expression: "a || b", expressionType: TAG, topic: "no", version: 1}
    pop:
      - {shareQueues: -1, topic: "no"}
    forbiddenTopics: ["007"]
  - name: b
    retryPolicy: {delaysMillis: [1, 2]}
users:
  - name: "a: #b"
    super: true
    enabled: false
    passwordEnv: A
    rules:
      - {allow: [pub, sub], from: ["10.0.0.0/8"], resource: "Topic:a*"}
      - {default: true, deny: [all], resource: "*"}
"#;
    assert_eq!(Manifest::parse(text).expect("valid").to_yaml(), text);
}

#[test]
fn names_stay_text_and_anchors_share_settings() {
    let text = "x-small: &small {queues: 2, order: true}\ntopics:\n- {name: no, <<: *small}\n\
                - {name: 1e3, <<: *small, queues: 3}\n- name: 0x1F\n";
    let topics = Manifest::parse(text).expect("valid").topics.expect("topics");
    let queues =
        topics.iter().map(|(name, own)| (name.as_str(), own[0].spec.0.read_queue_nums.get()));
    assert_eq!(Vec::from_iter(queues), [("0x1F", 8), ("1e3", 3), ("no", 2)]);
}

#[test]
fn mistakes_name_their_line_and_no_password() {
    let topic = |line: &str| format!("topics:\n  - name: a\n    {line}\n");
    let user = |line: &str| format!("users:\n  - name: a\n    {line}\n");
    for (text, expected) in [
        (String::new(), "line 1: expected lines"),
        ("x-a: 1".into(), "line 1: the file has no"),
        ("topic: []".into(), "line 1: unknown key `topic`. Did you mean `topics`?"),
        ("topics:\n".into(), "line 1: `topics` needs a list"),
        ("topics: []\n---\ngroups: []".into(), "line 3: the file has a second document"),
        ("topics: &a [*a]".into(), "line 1: an alias contains itself"),
        ("topics:\n- name: TBW102".into(), "line 2: brokers manage"),
        ("groups:\n- name: a b".into(), "line 2: The specified group"),
        (topic("queus: 1"), "line 3: unknown key `queus`. Did you mean `queues`?"),
        (topic("queues: 1.5"), "line 3: queues: `1.5` is not a number from 0 to 4096"),
        (topic("queues:"), "line 3: `queues` needs a value"),
        (topic("order: no"), "line 3: unknown value of order `no`"),
        (topic("name: b"), "line 3: the key `name` occurs twice"),
        (topic("type: fifi"), "line 3: value is not in set"),
        (topic("brokers: []"), "line 3: `brokers` is empty"),
        (
            topic("attributes: {cleanup.polcy: DELETE}"),
            "line 3: unknown attribute `cleanup.polcy`. Did",
        ),
        (topic("\n  - name: a"), "line 4: topic a is in line 2 already"),
        (user("password: hunter2"), "line 3: a password must not be in this file"),
        (user("rules: [{resource: orders, allow: [pub]}]"), "line 3: `orders` is not Topic:NAME"),
        (user("rules: [{resource: '*', allow: [pubb]}]"), "line 3: unknown value of allow `pubb`"),
        (user("rules: [{resource: '*', allow: [pub], from: []}]"), "line 3: `from` is empty"),
        (user("rules: [{resource: '*'}]"), "line 3: a rule needs actions"),
    ] {
        let found = mistake(&text);
        assert!(found.starts_with(expected) && !found.contains("hunter2"), "{text}: {found}");
    }
}

#[test]
fn aliases_cannot_multiply_a_file() {
    let mut text = "x-0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..20 {
        let alias = format!("*a{}", level - 1);
        text += &format!("x-{level}: &a{level} [{}]\n", [alias.as_str(); 9].join(", "));
    }
    assert!(mistake(&text).contains("aliases make more than"));
}
