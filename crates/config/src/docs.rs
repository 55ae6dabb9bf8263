//! Makes `docs/reference/configuration.md` from the table of keys.

use crate::table::{ConfigKey, KeyEffect, NoEffectReason, UpdatePermission, classes};

const INTRODUCTION: &str = "# Configuration keys

This page is for everyone who writes a configuration file. It lists all keys. The page is made from the table in `crates/config/src/table/`, so do not edit it by hand.

A file has `key=value` lines in Java's properties syntax, in UTF-8 or ISO-8859-1. Blanks around values are ignored. `$HOME`, `${NAME}` and `${user.home}` are replaced by environment variables and the home folder. If a key occurs twice, the last line counts. The command line replaces values of the file, and the file replaces `NAMESRV_ADDR`.

A variable that is not set prevents the start. So does an empty variable in a key that an operator cannot change by request, and `$(NAME)`, which Skua does not replace. Within a JSON string, a variable may contain `\"` and `\\`, but no line break.

A server obeys every key that asks for protection, or it does not start. This includes such a key if it is misspelt, belongs to another role, or stands on the command line.

A wrong value prevents the start. The message names the file, the line and what the key accepts. The log names unknown keys, and keys without effect whose value is not the default. A misspelt key that decides the role of a broker prevents the start, and so do the keys of RocketMQ's tiered store.

The keys of a proxy are at the end of the page. Its file, `rmq-proxy.json`, is a JSON object.

The column \"a change counts\" says what `updateBrokerConfig` and `updateNamesrvConfig` do:

- **at once**: the new value has an effect immediately;
- **at start**: the new value has an effect from the next start;
- **no effect**: this setting is not built yet;
- **not needed**: the key tunes a part of the Java server that Skua does not have, such as a thread pool;
- **ignored**: RocketMQ ignores the key too;
- **no RocksDB**: the key chooses RocksDB, but Skua uses files. A store that [has data in RocksDB](../help/rocksdb.md) does not start, with or without the key;
- **default only**: any other value prevents the start, because Skua does not have that feature;
- **not settable**: RocketMQ has the field, but no file can set it.

The column *by request* says who can change the key by such a request:

- **operator**: every user with the right `Update` on the cluster. Without access control, everybody;
- **Super**: only a `Super` user. With `guardedKeysByRequest=true` in the file, the same users as for **operator**;
- **file**: nobody. Change the key in the file.

Keys in bold are those that the option `-m` lists.
";

/// The text of the whole page.
pub fn page() -> String {
    let mut out = String::from(INTRODUCTION);
    for (title, keys) in classes() {
        let class = keys.first().map_or("", |key| key.class);
        out.push_str(&format!("\n## {title} (`{class}`)\n\n"));
        out.push_str(
            "| key | type | default | a change counts | by request | meaning |\n|---|---|---|---|---|---|\n",
        );
        keys.iter().for_each(|key| row(&mut out, key));
    }
    out.push_str(
        "\n## Other spellings\n\nSkua reads these with a warning if the correct spelling is missing. RocketMQ ignores them.\n\n",
    );
    out.push_str("| given | read as |\n|---|---|\n");
    for key in classes().into_iter().flat_map(|(_, keys)| keys) {
        for alias in key.aliases {
            out.push_str(&format!("| `{alias}` | `{}` |\n", key.name));
        }
    }
    out
}

fn row(out: &mut String, key: &ConfigKey) {
    let name =
        if key.important { format!("**`{}`**", key.name) } else { format!("`{}`", key.name) };
    let default = match key.default_text().as_str() {
        "" => "empty".to_owned(),
        "null" => "none".to_owned(),
        text => format!("`{text}`"),
    };
    let effect = match key.effect {
        KeyEffect::Live => "at once",
        KeyEffect::Restart => "at start",
        KeyEffect::Inert(NoEffectReason::NotBuilt) => "no effect",
        KeyEffect::Inert(NoEffectReason::NotNeeded) => "not needed",
        KeyEffect::Inert(NoEffectReason::AsInRocketMq) => "ignored",
        KeyEffect::Inert(NoEffectReason::RocksDb) => "no RocksDB",
        KeyEffect::NotServed => "default only",
        KeyEffect::Unset => "not settable",
    };
    let by_request = match key.by_request {
        UpdatePermission::Open => "operator",
        UpdatePermission::Guarded => "Super",
        UpdatePermission::Never => "file",
    };
    let type_name = key.type_name;
    let doc = key.doc;
    out.push_str(&format!(
        "| {name} | {type_name} | {default} | {effect} | {by_request} | {doc} |\n"
    ));
}
