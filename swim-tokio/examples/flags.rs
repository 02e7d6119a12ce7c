//! Feature flags for all machines. In two terminals:
//!
//! ```sh
//! cargo run -p swim-tokio --example flags -- web-1 127.0.0.1:7001 web-1.flags
//! cargo run -p swim-tokio --example flags -- web-2 127.0.0.1:7002 web-2.flags 127.0.0.1:7001
//! ```
//!
//! Type `beta=on` to set a flag at all programs, and `beta` to remove it.
//!
//! Entries end with their member. So each program publishes a copy of all flags, each with a
//! version, and the highest version counts.

use std::collections::BTreeMap;
use std::{env, error::Error, fs, io};

use swim_tokio::Swim;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

const PREFIX: &str = "flag/";

/// The version comes first, so the greater flag is the newer one. A flag that was removed has no
/// value: it stays, because others may still have an older version.
type Flag = (u64, Option<String>);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = env::args().skip(1).collect();
    let [name, bind, file, seeds @ ..] = &args[..] else {
        return Err("usage: flags NAME ADDRESS FILE [SEED]...".into());
    };
    let swim = Swim::builder(name).bind(bind).join_all(seeds).start().await?;
    let mut copies = swim.entries().watch(PREFIX).with_suspected();
    let mut lines = BufReader::new(stdin()).lines();
    let mut flags = BTreeMap::new();
    let mut news = load(file)?;
    loop {
        for (key, flag) in news.drain(..) {
            if flags.get(&key).is_none_or(|known| flag > *known) {
                swim.entries().set(&format!("{PREFIX}{key}"), encode(&flag)).await?;
                println!("{key}: {:?}", flag.1);
                flags.insert(key, flag);
                save(file, &flags)?;
            }
        }
        tokio::select! {
            changes = copies.changed() => {
                let changes = changes?;
                for entry in changes.added.iter().chain(&changes.changed) {
                    let flag = decode(&String::from_utf8_lossy(&entry.value));
                    news.extend(flag.map(|flag| (entry.key[PREFIX.len()..].to_owned(), flag)));
                }
            }
            line = lines.next_line() => {
                let Some(line) = line? else { return Ok(swim.leave().await?) };
                let (key, value) = split(&line);
                let version = flags.get(key).map_or(0, |(version, _)| *version) + 1;
                news.push((key.to_owned(), (version, value)));
            }
        }
    }
}

/// The text before the first `=`, and that after it.
fn split(text: &str) -> (&str, Option<String>) {
    match text.split_once('=') {
        Some((first, rest)) => (first, Some(rest.to_owned())),
        None => (text, None),
    }
}

fn encode((version, value): &Flag) -> String {
    match value {
        Some(value) => format!("{version}={value}"),
        None => version.to_string(),
    }
}

fn decode(text: &str) -> Option<Flag> {
    let (version, value) = split(text);
    Some((version.parse().ok()?, value))
}

fn load(file: &str) -> io::Result<Vec<(String, Flag)>> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text?,
    };
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    Ok(pairs.filter_map(|(key, flag)| Some((key.to_owned(), decode(flag)?))).collect())
}

/// A crash leaves the old file or the new one.
fn save(file: &str, flags: &BTreeMap<String, Flag>) -> io::Result<()> {
    let lines = flags.iter().map(|(key, flag)| format!("{key}={}\n", encode(flag)));
    let new = format!("{file}.new");
    fs::write(&new, lines.collect::<String>())?;
    fs::rename(new, file)
}
