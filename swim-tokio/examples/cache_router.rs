//! A sharded cache: each key is at one of the caches that work, by rendezvous hashing. If that one
//! does not answer, the next one is asked. In two terminals:
//!
//! ```sh
//! cargo run -p swim-tokio --example cache_router -- cache-1 127.0.0.1:7001
//! cargo run -p swim-tokio --example cache_router -- cache-2 127.0.0.1:7002 127.0.0.1:7001
//! ```
//!
//! Type a key to look it up, or `-key` to remove it from all caches.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::{env, error::Error, time::Duration};

use swim_tokio::{MemberWatch, Message, Swim};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// Maximum time to wait for the answer of a cache.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = env::args().skip(1);
    let (Some(name), Some(address)) = (args.next(), args.next()) else {
        return Err("usage: cache_router NAME ADDRESS [SEED]...".into());
    };
    let swim =
        Swim::builder(&name).bind(address).tag("role", "cache").join_all(args).start().await?;
    let mut caches = swim.watch(|member| member.tag("role") == Some("cache"));
    let cache = Cache::new(swim.clone());
    tokio::spawn(cache.clone().serve());
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            changed = caches.changed() => changed.map(|_| println!("{} caches", caches.len()))?,
            line = lines.next_line() => match line? {
                None => return Ok(swim.leave().await?),
                Some(line) => match line.strip_prefix('-') {
                    Some(key) => {
                        cache.keys.lock().unwrap().remove(key);
                        swim.broadcast(key).await?;
                    }
                    None => println!("{}", cache.look_up(&caches, &line).await),
                },
            },
        }
    }
}

/// The keys that this member has loaded.
#[derive(Clone)]
pub struct Cache {
    swim: Swim,
    keys: Arc<Mutex<BTreeSet<String>>>,
}

impl Cache {
    /// Without keys.
    pub fn new(swim: Swim) -> Self {
        Self { swim, keys: Arc::default() }
    }

    /// Asks the owner of the key, then the next one, and at last answers itself.
    pub async fn look_up(&self, caches: &MemberWatch, key: &str) -> String {
        for cache in caches.owners(key, 2).into_iter().take_while(|it| it.id != self.swim.id()) {
            match self.swim.request_within(cache.id, "look up", key, REQUEST_TIMEOUT).await {
                Ok(answer) => return String::from_utf8_lossy(&answer).into_owned(),
                // The cluster learns soon if it has failed. An error if this member has ended.
                Err(_) => _ = self.swim.check(cache.id).await,
            }
        }
        self.load(key)
    }

    fn load(&self, key: &str) -> String {
        let is_new = self.keys.lock().unwrap().insert(key.to_owned());
        format!("{key}: {} by {}", if is_new { "loaded" } else { "cached" }, self.swim.advertised())
    }

    /// Answers the other caches, and removes what one of them has changed.
    pub async fn serve(self) {
        let mut messages = self.swim.messages();
        while let Some(message) = messages.next().await {
            match message {
                Message::Question(question) => {
                    let answer = self.load(&String::from_utf8_lossy(&question.payload));
                    // An error if the other member has failed.
                    let _ = question.reply(answer).await;
                }
                Message::Bytes { bytes, .. } => {
                    self.keys.lock().unwrap().remove(&*String::from_utf8_lossy(&bytes));
                }
                // Any key may have changed.
                Message::Missed { .. } | Message::Lagged { .. } => {
                    self.keys.lock().unwrap().clear()
                }
                _ => {}
            }
        }
    }
}
