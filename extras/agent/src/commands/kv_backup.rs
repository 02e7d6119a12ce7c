//! `swim kv export` and `swim kv import`: back up and restore the KV store.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use axum::Json;
use axum::extract::{Query, State};
use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use swim_cluster::state::Value;

use super::kv::{PrefixQueryParams, wait_for_kv_ready};
use super::{AgentTarget, percent_encode};
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, MAX_BODY_LEN, RawBody};
use crate::daemon::Agent;

/// The maximum size of an imported file, in bytes. A snapshot file can contain up to 14 MiB of
/// tombstones in addition to its values.
const MAX_FILE_LEN: u64 = 32 << 20;

/// Export the KV store as JSON, in the format of `consul kv export`.
#[derive(clap::Args)]
pub struct ExportArgs {
    /// Only export keys that start with this prefix. [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// Restore a backup by setting all of its values in a single new write.
///
/// Keys that are not in the backup are left unchanged.
#[derive(clap::Args)]
pub struct ImportArgs {
    /// The output of `swim kv export` or `consul kv export`, or an ID.values file from a data
    /// directory. Use - for standard input.
    file: PathBuf,
}

/// One key-value pair in an export file.
#[derive(Serialize, Deserialize)]
pub struct ExportEntry {
    key: String,
    /// Always 0. Consul clients can attach a number to a key, but swim does not store it.
    #[serde(default)]
    flags: u64,
    /// The value, encoded as Base64.
    value: String,
}

#[derive(Serialize, Deserialize)]
pub struct ImportResponse {
    values: usize,
}

/// # Errors
///
/// Returns an error if the agent does not respond or has not yet synced the KV store.
pub async fn export(
    ExportArgs { prefix }: ExportArgs,
    target: &AgentTarget,
) -> Result<(), CliError> {
    let path = format!("/v1/kv-export?prefix={}", percent_encode(&prefix));
    let values: Vec<ExportEntry> = target.client().await?.get(&path).await?;
    let mut output = io::stdout().lock();
    let written = serde_json::to_writer_pretty(&mut output, &values).map_err(io::Error::from);
    written.and_then(|()| writeln!(output)).map_err(CliError::stdout_write_failed)
}

/// # Errors
///
/// Returns an error if the file cannot be read, or if the agent rejects the write or cannot
/// acknowledge it.
pub async fn import(ImportArgs { file }: ImportArgs, target: &AgentTarget) -> Result<(), CliError> {
    let batch = read_backup_file(&file)
        .map_err(|error| error.to_string())
        .and_then(|bytes| backup_to_import_body(&bytes));
    let batch = batch.map_err(|reason| {
        CliError::Runtime(format!("cannot import {}: {reason}", file.display()))
    })?;
    let imported: ImportResponse =
        target.client().await?.post_bytes("/v1/kv-import", batch).await?;
    target.print_text_or_json(&imported, |ImportResponse { values }| {
        format!("imported {values} values")
    })
}

pub async fn handle_export(
    State(agent): State<Agent>,
    Query(PrefixQueryParams { prefix }): Query<PrefixQueryParams>,
) -> Result<Json<Vec<ExportEntry>>, ApiError> {
    wait_for_kv_ready(&agent).await?;
    let values = agent.swim.kv().list(&prefix).into_iter().map(|Value { key, value, .. }| {
        ExportEntry { key: key.to_string(), flags: 0, value: Base64::encode_string(&value) }
    });
    Ok(Json(values.collect()))
}

/// Handles `POST /v1/kv-import`.
///
/// The body is a sequence of records, each consisting of the key length (one byte), the key, the
/// value length (four bytes, little-endian) and the value. The format is binary because a full
/// store encoded as Base64 would exceed the request size limit.
pub async fn handle_import(
    State(agent): State<Agent>,
    RawBody(batch): RawBody,
) -> Result<Json<ImportResponse>, ApiError> {
    let values = decode_import_body(&batch)
        .ok_or_else(|| ApiError::bad_request("the batch is malformed"))?;
    wait_for_kv_ready(&agent).await?;
    agent.swim.kv().update(values.iter().map(|(key, value)| (key, Some(value)))).await?;
    Ok(Json(ImportResponse { values: values.len() }))
}

fn read_backup_file(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if file == Path::new("-") {
        io::stdin().take(MAX_FILE_LEN + 1).read_to_end(&mut bytes)?;
    } else {
        File::open(file)?.take(MAX_FILE_LEN + 1).read_to_end(&mut bytes)?;
    }
    if bytes.len() as u64 > MAX_FILE_LEN {
        return Err(io::Error::other("the file exceeds 32 MiB"));
    }
    Ok(bytes)
}

/// Converts the contents of an export or snapshot file into the body of an import request.
fn backup_to_import_body(file: &[u8]) -> Result<Vec<u8>, String> {
    let mut batch = Vec::new();
    if file.starts_with(b"swim-values ") {
        for Value { key, value, .. } in Value::decode_snapshot(file).map_err(|it| it.to_string())? {
            append_import_record(&mut batch, &key, &value)?;
        }
        return Ok(batch);
    }
    let exported: Vec<ExportEntry> = serde_json::from_slice(file)
        .map_err(|error| format!("the file is neither an export nor a KV snapshot: {error}"))?;
    for ExportEntry { key, flags, value } in exported {
        if flags != 0 {
            return Err(format!("the key {key:?} has flags, which swim does not store"));
        }
        let value = Base64::decode_vec(&value);
        append_import_record(
            &mut batch,
            &key,
            &value.map_err(|_| format!("the value of {key:?} is not valid Base64"))?,
        )?;
    }
    Ok(batch)
}

fn append_import_record(batch: &mut Vec<u8>, key: &str, value: &[u8]) -> Result<(), String> {
    let key_len = u8::try_from(key.len()).map_err(|_| format!("the key {key:?} is too long"))?;
    batch.push(key_len);
    batch.extend(key.as_bytes());
    batch.extend((value.len() as u32).to_le_bytes());
    batch.extend(value);
    if batch.len() > MAX_BODY_LEN {
        return Err("the values exceed the write limit of 1 MiB; export them by prefix".to_owned());
    }
    Ok(())
}

fn decode_import_body(mut batch: &[u8]) -> Option<Vec<(&str, &[u8])>> {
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
    fn a_consul_export_becomes_one_batch() {
        let file = br#"[{"key":"a/b","flags":0,"value":"AP8="},{"key":"c/","flags":0,"value":""}]"#;
        let batch = backup_to_import_body(file).unwrap();
        assert_eq!(decode_import_body(&batch).unwrap(), [("a/b", &[0, 255][..]), ("c/", &[])]);
        assert_eq!(decode_import_body(&batch[..batch.len() - 1]), None);
    }

    #[test]
    fn a_file_that_cannot_be_imported_completely_is_rejected() {
        for (file, reason) in [
            (r#"[{"key":"a","flags":7,"value":""}]"#, "has flags"),
            (r#"[{"key":"a","value":"?"}]"#, "not valid Base64"),
            ("swim-values 2\nrubbish", "corrupt"),
            ("a=b", "neither"),
        ] {
            assert!(backup_to_import_body(file.as_bytes()).unwrap_err().contains(reason), "{file}");
        }
    }
}
