//! Checks of values that have a special form. `Err` says what is accepted.

use std::net::{IpAddr, SocketAddr};

use crate::{addresses, members};

/// Addresses as `host:port`, separated by `;`. Blanks around `;` are ignored here. Java takes them
/// as a part of the host.
pub(crate) fn addresses(text: &str) -> Result<(), String> {
    let accepted =
        "host:port;host:port, separated by `;`, for example 127.0.0.1:9876;192.168.0.1:9876";
    require(addresses::split(text).all(addresses::is_valid), accepted)
}

/// Java: `StoreType`. It takes several, separated by `;`.
pub(crate) fn store_types(text: &str) -> Result<(), String> {
    let is_known = |name: &str| ["default", "defaultrocksdb"].contains(&&*name.to_lowercase());
    require(addresses::split(text).all(is_known), "default or defaultRocksDB")
}

/// Secrets are refused, because listings and logs show the URL.
pub(crate) fn object_store_url(text: &str) -> Result<(), String> {
    let has_scheme = ["s3://", "gs://", "az://", "file:///"].iter().any(|it| text.starts_with(it));
    require(
        text.is_empty() || has_scheme,
        "a URL that begins with s3://, gs://, az:// or file:///",
    )?;
    require(
        !has_credentials(text),
        "a URL without credentials; give them in variables such as AWS_ACCESS_KEY_ID",
    )
}

/// Any `@` counts, because a password can have a `/`. Only a folder may have one in its name.
pub(crate) fn has_credentials(url: &str) -> bool {
    let (_, query) = url.split_once('?').unwrap_or_default();
    let mut options = query.split('&').filter_map(|option| option.split('=').next());
    let is_secret =
        |name: &str| ["key", "secret", "token", "sas"].iter().any(|it| name.contains(it));
    options.any(|name| is_secret(&name.to_ascii_lowercase()) && !name.contains("kms"))
        || url.contains('@') && !url.starts_with("file:///")
}

pub(crate) fn memory_limit(text: &str) -> Result<(), String> {
    require(text.parse().is_ok_and(|mib: u32| mib == 0 || mib >= 64), "0, or at least 64")
}

pub(crate) fn table_format(text: &str) -> Result<(), String> {
    require(["v1", "v2"].contains(&text), "v1 or v2")
}

/// One `host:port`, or nothing.
pub(crate) fn address(text: &str) -> Result<(), String> {
    require(
        text.is_empty() || addresses::is_valid(text),
        "one host:port, for example 192.168.0.1:10912",
    )
}

/// The members of a group that elects its master.
pub(crate) fn peers(text: &str) -> Result<(), String> {
    members::parse(text).map(drop).map_err(|cause| {
        format!(
            "members separated by `;`, for example n0-10.0.0.1:40911;n1-10.0.0.2:40911, but {cause}"
        )
    })
}

/// Names of keys, separated by `;`.
pub(crate) fn key_names(text: &str) -> Result<(), String> {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c));
    require(text.split(';').map(str::trim).all(is_name), "names of keys, separated by `;`")
}

/// Request codes or names of gRPC methods, separated by `,`.
pub(crate) fn requests(text: &str) -> Result<(), String> {
    let is_one = |code: &str| code.chars().all(|c| c.is_ascii_alphanumeric() || "._/-".contains(c));
    require(text.split(',').map(str::trim).all(is_one), "request codes, separated by `,`")
}

pub(crate) fn request_mode(text: &str) -> Result<(), String> {
    one_of(text, &["PULL", "POP"])
}

fn require(is_valid: bool, accepted: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(accepted.to_owned()) }
}

/// IP addresses or networks such as `10.0.0.0/8`, separated by `,`.
pub(crate) fn networks(text: &str) -> Result<(), String> {
    let is_network = |text: &str| {
        let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, len)| (ip, Some(len)));
        let widest = match ip.parse::<IpAddr>() {
            Ok(IpAddr::V4(_)) => 32,
            Ok(IpAddr::V6(_)) => 128,
            Err(_) => return false,
        };
        prefix.is_none_or(|len| len.parse::<u8>().is_ok_and(|len| len <= widest))
    };
    if text.split(',').map(str::trim).filter(|part| !part.is_empty()).all(is_network) {
        Ok(())
    } else {
        Err("IP addresses or networks separated by commas, for example 192.0.2.1,10.0.0.0/8".into())
    }
}

/// IP addresses with ports, separated by `,`.
pub(crate) fn sockets(text: &str) -> Result<(), String> {
    let mut parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    if parts.all(|part| part.parse::<SocketAddr>().is_ok()) {
        Ok(())
    } else {
        Err("IP addresses with ports, for example 203.0.113.5:10911,[2001:db8::1]:10911".into())
    }
}

pub(crate) fn host(text: &str) -> Result<(), String> {
    let is_name = |text: &str| {
        let part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
        // Text with only digits and dots must be an address.
        text.bytes().all(part) && text.bytes().any(|byte| byte.is_ascii_alphabetic())
    };
    if text.parse::<IpAddr>().is_ok() || is_name(text) {
        Ok(())
    } else {
        Err("an IP address or a host name, for example 192.168.0.1".into())
    }
}

/// Hours of the day, as `04;16`. Java accepts no blanks, and never deletes files if one hour is
/// wrong.
pub(crate) fn hours(text: &str) -> Result<(), String> {
    let mut hours = text.split(';').map(str::trim).filter(|hour| !hour.is_empty());
    if hours.all(|hour| hour.parse::<u8>().is_ok_and(|hour| hour < 24)) {
        Ok(())
    } else {
        Err("hours from 0 to 23, separated by ; for example 04;16".into())
    }
}

/// Delay levels, as `1s 5s 1m 2h 1d`.
pub(crate) fn delay_levels(text: &str) -> Result<(), String> {
    let valid = text.split_whitespace().all(|level| {
        let number = level.strip_suffix(['s', 'm', 'h', 'd']);
        number.is_some_and(|number| number.parse::<u16>().is_ok())
    });
    if valid && !text.is_empty() {
        Ok(())
    } else {
        Err("numbers up to 65535, each with s, m, h or d, separated by blanks, for example 1s 30s 2h"
            .into())
    }
}

/// One folder, or several separated by `,`.
pub(crate) fn folders(text: &str) -> Result<(), String> {
    if text.split(',').any(|folder| folder.trim().is_empty() || folder.contains(';')) {
        Err("a folder, or several folders separated by ,".into())
    } else {
        Ok(())
    }
}

pub(crate) fn optional_folders(text: &str) -> Result<(), String> {
    if text.is_empty() { Ok(()) } else { folders(text) }
}

/// Log levels, as `info` or `skua_store=debug,info`.
pub(crate) fn log_levels(text: &str) -> Result<(), String> {
    const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    let is_level = |text: &str| LOG_LEVELS.iter().any(|level| text.eq_ignore_ascii_case(level));
    let is_target = |text: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_:-".contains(c))
    };
    let valid = text.split(',').map(str::trim).all(|part| match part.split_once('=') {
        Some((target, level)) => is_target(target) && is_level(level),
        None => is_level(part),
    });
    if valid {
        Ok(())
    } else {
        Err("off, error, warn, info, debug or trace, or levels for parts of the program, for example skua_store=debug,info".into())
    }
}

/// RocketMQ's own classes for authentication and authorization. Skua cannot know the rules of other
/// classes.
pub(crate) fn auth_class(text: &str) -> Result<(), String> {
    const JAVA_CLASSES: [&str; 5] = [
        "auth.authentication.provider.DefaultAuthenticationProvider",
        "auth.authentication.provider.LocalAuthenticationMetadataProvider",
        "auth.authentication.strategy.StatefulAuthenticationStrategy",
        "auth.authentication.strategy.StatelessAuthenticationStrategy",
        "proxy.auth.ProxyAuthenticationMetadataProvider",
    ];
    // Each class has a twin for authorization.
    let class = text.replace("uthorization", "uthentication");
    let class = class.strip_prefix("org.apache.rocketmq.").unwrap_or_default();
    if text.is_empty() || JAVA_CLASSES.contains(&class) {
        Ok(())
    } else {
        Err("no value, or one of RocketMQ's own classes, because Skua runs no Java classes".into())
    }
}

/// A JSON object on one line. The code that reads the value checks its members.
pub(crate) fn json_object(text: &str) -> Result<(), String> {
    let text = text.trim();
    if text.is_empty() || (text.starts_with('{') && text.ends_with('}')) {
        Ok(())
    } else {
        Err("a JSON object, for example {\"username\":\"admin\",\"password\":\"…\"}".into())
    }
}

pub(crate) fn tls_mode(text: &str) -> Result<(), String> {
    one_of(text, &["disabled", "permissive", "enforcing"])
}

pub(crate) fn proxy_mode(text: &str) -> Result<(), String> {
    one_of(text, &["CLUSTER", "LOCAL"])
}

pub(crate) fn controller_type(text: &str) -> Result<(), String> {
    one_of(text, &["DLedger", "jRaft"])
}

pub(crate) fn client_auth(text: &str) -> Result<(), String> {
    one_of(text, &["none", "optional", "require"])
}

fn one_of(text: &str, words: &[&str]) -> Result<(), String> {
    if words.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        Ok(())
    } else {
        Err(words.join(", "))
    }
}
