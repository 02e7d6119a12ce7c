//! Stands in for the `messages` module without its feature.

use std::sync::Arc;

use swim_protocol::layer::Layer;
use tokio::sync::mpsc;

use crate::options::Options;
use crate::random::RandomSource;
use crate::runner::Runner;
use crate::shared::{Command, Node, Shared};

pub(crate) fn capabilities(_: &Options) -> u8 {
    0
}

#[derive(Debug)]
pub(crate) enum MessageCommand {}

#[derive(Debug)]
pub(crate) struct SharedMessaging;

impl SharedMessaging {
    pub(crate) fn new(_: &Options, _: &mpsc::Sender<Command>, _: RandomSource) -> Self {
        Self
    }

    pub(crate) fn close(&self) {}
}

pub(crate) enum MessageDriver {}

impl MessageDriver {
    pub(crate) fn new(_: &Options, _: &Node, _: &Arc<Shared>) -> Option<Self> {
        None
    }
}

impl Layer for MessageDriver {}

impl Runner {
    pub(crate) fn handle_message_command(&mut self, command: MessageCommand) {
        match command {}
    }

    pub(crate) fn deliver_messages(&mut self) {}
}
