//! `config_table!` turns rows into a struct and its [`ConfigKey`](super::ConfigKey)s.

macro_rules! config_table {
    (
        |$env:ident|
        $(#[$meta:meta])*
        pub struct $name:ident($class:literal);
        $(
            #[doc = $doc:literal]
            $effect:ident $by_request:ident $(@ $mark:ident)* $($field:ident)? $key:literal $(| $alias:literal)*:
                $type:ty = $default:expr
                $(, in $range:expr)? $(, checked $check:expr)? $(, shown $shown:literal)?;
        )*
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[doc = $doc] pub $field: $type,)?)*
        }

        impl $name {
            pub const KEYS: &'static [$crate::table::ConfigKey] = &[$($crate::table::ConfigKey {
                class: $class,
                name: $key,
                aliases: &[$($alias),*],
                effect: $crate::table::macros::effect!($effect),
                by_request: $crate::table::macros::by_request!($by_request),
                important: false $(|| $crate::table::macros::mark!(important, $mark))*,
                protects: false $(|| $crate::table::macros::mark!(protects, $mark))*,
                type_name: <$type as $crate::value::ConfigValue>::TYPE,
                doc: $doc.trim_ascii(),
                shown: $crate::table::macros::option!($($shown)?),
                default: |$env| {
                    let _ = $env;
                    let default: $type = $default;
                    $crate::value::ConfigValue::show(&default)
                },
                check: |value| {
                    $(($check)(value)?;)?
                    let range = $crate::table::macros::option!($($range)?);
                    <$type as $crate::value::ConfigValue>::parse(value, range).map(drop)
                },
            },)*];

            /// The defaults on the machine that `env` describes.
            pub fn new($env: &$crate::Environment) -> Self {
                let _ = $env;
                Self { $($($field: $default,)?)* }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::new(&$crate::Environment::default())
            }
        }

        impl $crate::table::ConfigSection for $name {
            fn keys(&self) -> &'static [$crate::table::ConfigKey] {
                Self::KEYS
            }

            fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
                match (key, value) {
                    $($(($key, value) => self.$field = $crate::value::ConfigValue::parse(value, None)?,)?)*
                    _ => {}
                }
                Ok(())
            }

            fn get(&self, key: &str) -> Option<Option<String>> {
                match key {
                    $($($key => Some($crate::value::ConfigValue::show(&self.$field)),)?)*
                    _ => None,
                }
            }
        }
    };
}

macro_rules! effect {
    (live) => {
        $crate::table::KeyEffect::Live
    };
    (restart) => {
        $crate::table::KeyEffect::Restart
    };
    (inert) => {
        $crate::table::KeyEffect::Inert($crate::table::NoEffectReason::NotBuilt)
    };
    (needless) => {
        $crate::table::KeyEffect::Inert($crate::table::NoEffectReason::NotNeeded)
    };
    (ignored) => {
        $crate::table::KeyEffect::Inert($crate::table::NoEffectReason::AsInRocketMq)
    };
    (rocksdb) => {
        $crate::table::KeyEffect::Inert($crate::table::NoEffectReason::RocksDb)
    };
    (unserved) => {
        $crate::table::KeyEffect::NotServed
    };
    (unset) => {
        $crate::table::KeyEffect::Unset
    };
}

macro_rules! by_request {
    (open) => {
        $crate::table::UpdatePermission::Open
    };
    (guarded) => {
        $crate::table::UpdatePermission::Guarded
    };
    (file) => {
        $crate::table::UpdatePermission::Never
    };
}

macro_rules! mark {
    (important, important) => {
        true
    };
    (protects, protects) => {
        true
    };
    (important, protects) => {
        false
    };
    (protects, important) => {
        false
    };
}

macro_rules! option {
    () => {
        None
    };
    ($some:expr) => {
        Some($some)
    };
}

pub(super) use {by_request, config_table, effect, mark, option};
