//! The store itself: where a key lives, how it is read and written, and how replicas are repaired.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, MemberWatch, Swim};
use tokio::time::timeout;

use crate::disk::{Disk, Entry};

const REPLICAS: usize = 3;
const WRITE_QUORUM: usize = REPLICAS / 2 + 1;
/// Repairs also run without a change, for writes that a replica has missed and copies that failed.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// What one member asks of another.
#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    Read(String),
    Write(String, Entry),
    ListVersions,
}

#[derive(Serialize, Deserialize)]
pub enum Response {
    Entry(Option<Entry>),
    Written,
    Versions(BTreeMap<String, u64>),
}

/// Carries requests between members. swim only says where to send them.
pub trait Network {
    async fn call(&self, to: SocketAddr, request: &Request) -> io::Result<Response>;
}

pub struct Store<N> {
    pub swim: Swim,
    pub members: MemberWatch,
    pub disk: Disk,
    /// The number of values that repairs have copied to this member.
    pub copied: AtomicUsize,
    network: N,
}

impl<N: Network> Store<N> {
    pub fn new(swim: Swim, disk: Disk, network: N) -> Self {
        // Without `with_suspected`, every restart and every pause would move data.
        let members = swim.watch(|_| true).with_suspected().spread_by("zone").weighted_by("weight");
        Self { swim, members, disk, copied: AtomicUsize::new(0), network }
    }

    /// A member with an incomplete list would look for values in the wrong places.
    pub fn is_ready(&self) -> bool {
        self.swim.is_synchronized() && !self.swim.is_isolated()
    }

    /// Returns the newest value on the replicas that respond.
    pub async fn get(&self, key: &str) -> io::Result<Option<String>> {
        let responses = self.ask_replicas(key, &Request::Read(key.to_owned())).await?;
        if responses.is_empty() {
            return Err(io::Error::other("no replica responds"));
        }
        let entries = responses.into_iter().filter_map(|response| match response {
            Response::Entry(entry) => entry,
            _ => None,
        });
        Ok(entries.max().map(|entry| entry.value))
    }

    /// Writes to all available replicas, and succeeds if most replicas have the entry.
    pub async fn put(&self, key: &str, entry: Entry) -> io::Result<()> {
        let written = self.ask_replicas(key, &Request::Write(key.to_owned(), entry)).await?.len();
        if written < WRITE_QUORUM {
            return Err(io::Error::other(format!("only {written} replicas have the value")));
        }
        Ok(())
    }

    pub fn respond(&self, request: Request) -> io::Result<Response> {
        Ok(match request {
            Request::Read(key) => Response::Entry(self.disk.read(&key)),
            Request::Write(key, entry) => {
                self.disk.write(key, entry).map(|()| Response::Written)?
            }
            Request::ListVersions => Response::Versions(self.disk.versions()),
        })
    }

    /// Fetches the values that this member owns but lacks, until the member stops.
    pub async fn keep_repairing(&self) {
        let mut members = self.members.clone();
        while !matches!(timeout(REPAIR_INTERVAL, members.changed()).await, Ok(Err(_))) {
            // A member with an incomplete list would consider too many keys its own.
            if self.swim.wait_synchronized().await.is_err() {
                return;
            }
            if self.swim.is_isolated() {
                continue;
            }
            for peer in members.list().iter().filter(|peer| peer.is_available()) {
                if let Err(error) = self.copy_from(peer).await {
                    tracing::warn!("cannot copy from {peer}: {error}");
                }
            }
        }
    }

    async fn copy_from(&self, peer: &MemberInfo) -> io::Result<()> {
        let Response::Versions(versions) = self.ask(peer, &Request::ListVersions).await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        for (key, version) in versions {
            let is_current = self.disk.read(&key).is_some_and(|entry| entry.version >= version);
            if !is_current
                && self.members.owners(&key, REPLICAS).iter().any(|it| it.id == self.swim.id())
                && let Response::Entry(Some(entry)) =
                    self.ask(peer, &Request::Read(key.clone())).await?
            {
                self.disk.write(key, entry)?;
                self.copied.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    async fn ask_replicas(&self, key: &str, request: &Request) -> io::Result<Vec<Response>> {
        if !self.is_ready() {
            return Err(io::Error::other("this member is not ready"));
        }
        let mut responses = Vec::new();
        // A replica that is restarting keeps its place, but is not worth waiting for.
        for replica in self.members.owners(key, REPLICAS).iter().filter(|it| it.is_available()) {
            match self.ask(replica, request).await {
                Ok(response) => responses.push(response),
                Err(_) => _ = self.swim.probe_now(replica.id).await,
            }
        }
        Ok(responses)
    }

    async fn ask(&self, member: &MemberInfo, request: &Request) -> io::Result<Response> {
        if member.id == self.swim.id() {
            return self.respond(request.clone());
        }
        self.network.call(member.address.ok_or(io::ErrorKind::NotFound)?, request).await
    }
}
