//! A gateway as a member of the swim cluster: it answers questions, and its keys can change.

use std::path::PathBuf;

use swim_answers::{Answers, KEYS, KeyStore, UNKNOWN, fetch_after_returns};
use swim_tokio::{EncryptionMode, KeyRing, Message, Question, Swim};
use tokio::sync::Semaphore;

use crate::diagnostics;

/// Answers that are being sent at the same time. Further queries get none.
static REPLIES: Semaphore = Semaphore::const_new(256);

/// Answers the questions of other members.
pub struct Questions {
    pub keys: KeyStore,
    answers: Answers,
}

impl Questions {
    /// `ring` has the keys that were read from the file.
    pub fn new(swim: &Swim, file: Option<PathBuf>, ring: Option<KeyRing>) -> Self {
        let keys = KeyStore::new(swim.clone(), file, EncryptionMode::Require, ring);
        tokio::spawn(fetch_after_returns(swim.clone(), keys.clone(), |text| {
            tracing::warn!("{text}");
        }));
        let answers = Answers::new(swim.clone(), keys.clone());
        Self { keys, answers }
    }

    /// Answers as an agent without handlers does. `shown` are the members with the same keys: they
    /// have the new ones before the answer is sent.
    pub async fn answer(&self, message: Message, shown: impl Iterator<Item = &Swim>) {
        let Message::Question(question) = message else { return };
        let (name, payload) = (question.name.clone(), question.payload.clone());
        let answer = match Answers::has(&name) {
            true => self.answers.answer(&name, &payload, question.from.id).await,
            false => UNKNOWN.to_owned(),
        };
        if *name == *KEYS {
            self.share_keys(shown).await;
        }
        reply(question, answer);
    }

    /// Reads the key file again.
    pub async fn reload_keys(&self, shown: impl Iterator<Item = &Swim>) {
        if !self.keys.has_file() {
            return;
        }
        match self.keys.reload().await {
            Ok(_) => self.share_keys(shown).await,
            Err(reason) => diagnostics::say(&format!("the keys have not changed: {reason}")),
        }
    }

    /// Gives the keys in use to other members of this process.
    pub async fn share_keys(&self, shown: impl Iterator<Item = &Swim>) {
        let Some(ring) = self.keys.ring() else { return };
        for swim in shown {
            // An error if the member has just ended.
            let _ = swim.set_keys(ring.clone(), EncryptionMode::Require).await;
        }
    }
}

/// Sends an answer without waiting until it has arrived.
fn reply(question: Question, answer: String) {
    let Ok(permit) = REPLIES.try_acquire() else { return };
    tokio::spawn(async move {
        if let Err(error) = question.reply(answer.into_bytes()).await {
            let to = &question.from;
            tracing::info!("an answer to {to} was not delivered: {error}");
        }
        drop(permit);
    });
}
