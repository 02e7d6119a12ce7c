//! `swim values export` and `swim values import`: backups of the values of the cluster.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use axum::Json;
use axum::extract::{Query, State};
use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use swim_tokio::Value;

use super::values::{Parameters, wait_for_values};
use super::{Target, encoded};
use crate::agent::Agent;
use crate::control::input::{BODY_LEN_MAX, Content, Refusal};
use crate::failure::Failure;

/// The longest file that is imported, in bytes. A saved file also has up to 14 MiB of tombstones.
const FILE_LEN_MAX: u64 = 32 << 20;

/// Print the values as JSON, in the format of `consul kv export`.
#[derive(clap::Args)]
pub struct ExportArgs {
    /// Only keys that begin with this text. [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// Restore a backup: set all its values, as one new write.
///
/// Keys that the backup does not have stay as they are.
#[derive(clap::Args)]
pub struct ImportArgs {
    /// The output of `swim values export` or `consul kv export`, or a file ID.values from a data
    /// directory. - is standard input.
    file: PathBuf,
}

/// One value of an export.
#[derive(Serialize, Deserialize)]
pub struct Exported {
    key: String,
    /// Always 0. Consul's clients can attach a number to a key, which swim does not store.
    #[serde(default)]
    flags: u64,
    /// In Base64.
    value: String,
}

#[derive(Serialize, Deserialize)]
pub struct Imported {
    values: usize,
}

/// # Errors
///
/// The agent does not respond, or lacks the values of the cluster.
pub async fn export(ExportArgs { prefix }: ExportArgs, target: &Target) -> Result<(), Failure> {
    let path = format!("/v1/values-export?prefix={}", encoded(&prefix));
    let values: Vec<Exported> = target.client().await?.get(&path).await?;
    let mut output = io::stdout().lock();
    let written = serde_json::to_writer_pretty(&mut output, &values).map_err(io::Error::from);
    written.and_then(|()| writeln!(output)).map_err(Failure::no_output)
}

/// # Errors
///
/// The file cannot be read, or the agent refuses the write or cannot acknowledge it.
pub async fn import(ImportArgs { file }: ImportArgs, target: &Target) -> Result<(), Failure> {
    let batch = read(&file).map_err(|error| error.to_string()).and_then(|bytes| batch_of(&bytes));
    let batch = batch.map_err(|reason| {
        Failure::Runtime(format!("cannot import {}: {reason}", file.display()))
    })?;
    let imported: Imported =
        target.client().await?.post_content("/v1/values-import", batch).await?;
    target.print(&imported, |Imported { values }| format!("imported {values} values"))
}

pub async fn serve_export(
    State(agent): State<Agent>,
    Query(Parameters { prefix }): Query<Parameters>,
) -> Result<Json<Vec<Exported>>, Refusal> {
    wait_for_values(&agent).await?;
    let values =
        agent.swim.values().list(&prefix).into_iter().map(|Value { key, value, .. }| Exported {
            key: key.to_string(),
            flags: 0,
            value: Base64::encode_string(&value),
        });
    Ok(Json(values.collect()))
}

/// The body has the values one after another: the length of the key as one byte, the key, the
/// length of the value as four bytes (little endian), and the value. In Base64, a full store would
/// exceed the limit for requests.
pub async fn serve_import(
    State(agent): State<Agent>,
    Content(batch): Content,
) -> Result<Json<Imported>, Refusal> {
    let values = split_batch(&batch).ok_or_else(|| Refusal::invalid("the batch is malformed"))?;
    wait_for_values(&agent).await?;
    agent.swim.values().update(values.iter().map(|(key, value)| (key, Some(value)))).await?;
    Ok(Json(Imported { values: values.len() }))
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if file == Path::new("-") {
        io::stdin().take(FILE_LEN_MAX + 1).read_to_end(&mut bytes)?;
    } else {
        File::open(file)?.take(FILE_LEN_MAX + 1).read_to_end(&mut bytes)?;
    }
    if bytes.len() as u64 > FILE_LEN_MAX {
        return Err(io::Error::other("it exceeds 32 MiB"));
    }
    Ok(bytes)
}

/// The body of the request that imports a file.
fn batch_of(file: &[u8]) -> Result<Vec<u8>, String> {
    let mut batch = Vec::new();
    if file.starts_with(b"swim-values ") {
        for Value { key, value, .. } in Value::read_saved(file).map_err(|it| it.to_string())? {
            append(&mut batch, &key, &value)?;
        }
        return Ok(batch);
    }
    let exported: Vec<Exported> = serde_json::from_slice(file)
        .map_err(|error| format!("it is neither an export nor a saved file of values: {error}"))?;
    for Exported { key, flags, value } in exported {
        if flags != 0 {
            return Err(format!("the key {key:?} has flags, which swim does not store"));
        }
        let value = Base64::decode_vec(&value);
        append(&mut batch, &key, &value.map_err(|_| format!("{key:?} is not in Base64"))?)?;
    }
    Ok(batch)
}

fn append(batch: &mut Vec<u8>, key: &str, value: &[u8]) -> Result<(), String> {
    let key_len = u8::try_from(key.len()).map_err(|_| format!("the key {key:?} is too long"))?;
    batch.push(key_len);
    batch.extend(key.as_bytes());
    batch.extend((value.len() as u32).to_le_bytes());
    batch.extend(value);
    if batch.len() > BODY_LEN_MAX {
        return Err("its values exceed 1 MiB, the capacity for writes; export by prefix".to_owned());
    }
    Ok(())
}

fn split_batch(mut batch: &[u8]) -> Option<Vec<(&str, &[u8])>> {
    let mut values = Vec::new();
    while let Some((key_len, rest)) = batch.split_first() {
        let (key, rest) = rest.split_at_checked(usize::from(*key_len))?;
        let (value_len, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_len) as usize)?;
        values.push((str::from_utf8(key).ok()?, value));
        batch = rest;
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_of_consul_becomes_one_batch() {
        let file = br#"[{"key":"a/b","flags":0,"value":"AP8="},{"key":"c/","flags":0,"value":""}]"#;
        let batch = batch_of(file).unwrap();
        assert_eq!(split_batch(&batch).unwrap(), [("a/b", &[0, 255][..]), ("c/", &[])]);
        assert_eq!(split_batch(&batch[..batch.len() - 1]), None);
    }

    #[test]
    fn a_file_that_cannot_be_imported_whole_is_refused() {
        for (file, reason) in [
            (r#"[{"key":"a","flags":7,"value":""}]"#, "has flags"),
            (r#"[{"key":"a","value":"?"}]"#, "not in Base64"),
            ("swim-values 2\nrubbish", "damaged"),
            ("a=b", "neither"),
        ] {
            assert!(batch_of(file.as_bytes()).unwrap_err().contains(reason), "{file}");
        }
    }
}
