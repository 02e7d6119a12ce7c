//! The serde form of a [`Config`], which is documented there.

use core::fmt;

use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::duration_text::DurationText;
use super::{Config, Label};

impl Serialize for Config {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The preset stands for the tuning, which is the only part that has no field.
        let preset = Preset::ALL.into_iter().find(|it| it.config().tuning == self.tuning);
        let preset = preset.ok_or_else(|| ser::Error::custom("no preset has this tuning"))?;
        Settings::new(preset, self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let settings = Settings::deserialize(deserializer)?;
        let mut config = settings.preset.as_ref().map_or(Preset::Lan, |it| it.0).config();
        if let Some(interval) = &settings.probe_interval {
            // This lowers the preset's `probe_timeout` if necessary.
            config = config.with_probe_interval(interval.0.into());
        }
        settings.apply_to(&mut config);
        config.validate().map_err(de::Error::custom)?;
        Ok(config)
    }
}

/// Defines `Settings` from the fields of a `Config` and the types in which they are written.
macro_rules! settings {
    ($($field:ident: $written:ty,)*) => {
        #[derive(Serialize, Deserialize)]
        #[serde(rename = "Config", expecting = "a table of settings", deny_unknown_fields)]
        struct Settings {
            preset: Option<preset::Value>,
            $($field: Option<$field::Value>,)*
        }

        impl Settings {
            fn new(preset: Preset, config: &Config) -> Self {
                Self {
                    preset: Some(preset::Value(preset)),
                    $($field: Some($field::Value(config.$field.into())),)*
                }
            }

            fn apply_to(self, config: &mut Config) {
                $(if let Some(value) = self.$field {
                    config.$field = value.0.into();
                })*
            }
        }

        named_value!(preset: Preset);
        $(named_value!($field: $written);)*
    };
}

/// Defines a value whose errors name its field, because formats such as JSON report only a column.
macro_rules! named_value {
    ($field:ident: $written:ty) => {
        mod $field {
            use super::*;

            #[derive(Serialize)]
            #[serde(transparent)]
            pub(super) struct Value(pub(super) $written);

            impl<'de> Deserialize<'de> for Value {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    deserialize_field(stringify!($field), deserializer).map(Self)
                }
            }
        }
    };
}

settings! {
    label: LabelText,
    pause_tolerance: DurationText,
    probe_interval: DurationText,
    probe_timeout: DurationText,
    indirect_probes: u8,
    host_pings: bool,
    paused_process_timeout: DurationText,
    distrust_icmp: bool,
    isolation_timeout: DurationText,
    gossip_interval: DurationText,
    gossip_nodes: u8,
    retransmit_multiplier: u8,
    reconnect_interval: DurationText,
    tombstone_timeout: DurationText,
    max_datagram_len: u16,
    key_hints_to_unknown_nodes: bool,
}

fn deserialize_field<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    field: &str,
    deserializer: D,
) -> Result<T, D::Error> {
    T::deserialize(deserializer)
        .map_err(|error| de::Error::custom(format_args!("{field}: {error}")))
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Preset {
    Lan,
    LanFast,
    Wan,
    Local,
    Radio,
}

impl Preset {
    const ALL: [Self; 5] = [Self::Lan, Self::LanFast, Self::Wan, Self::Local, Self::Radio];

    const fn config(self) -> Config {
        match self {
            Self::Lan => Config::lan(),
            Self::LanFast => Config::lan_fast(),
            Self::Wan => Config::wan(),
            Self::Local => Config::local(),
            Self::Radio => Config::radio(),
        }
    }
}

/// A label, which is read from a name or from its hash. Only the hash can be written.
struct LabelText(Label);

/// Tells a hash from a name, which may consist of digits too.
const HASH_PREFIX: &str = "hash:";

impl From<Label> for LabelText {
    fn from(label: Label) -> Self {
        Self(label)
    }
}

impl From<LabelText> for Label {
    fn from(text: LabelText) -> Self {
        text.0
    }
}

impl Serialize for LabelText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{HASH_PREFIX}{:08x}", self.0.0))
    }
}

impl<'de> Deserialize<'de> for LabelText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(LabelVisitor)
    }
}

struct LabelVisitor;

impl Visitor<'_> for LabelVisitor {
    type Value = LabelText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of the cluster, as a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<LabelText, E> {
        let Some(hash) = text.strip_prefix(HASH_PREFIX) else { return Ok(Label::new(text).into()) };
        match u32::from_str_radix(hash, 16) {
            Ok(hash) => Ok(Label(hash).into()),
            Err(_) => Err(E::invalid_value(Unexpected::Str(text), &"a hash in hexadecimal")),
        }
    }
}
