//! Warns if the kernel has granted a send buffer that is too small for the cluster.
//!
//! Linux charges a packet that waits for ARP to its socket, for up to 3 s. After a mass failure on
//! one subnet, the pings to dead hosts can fill a small buffer, and the socket then drops the
//! packets to running members too.

use super::Runner;
use crate::network::udp::{DatagramSocket, SOCKET_BUFFER_LEN};

/// The default buffer holds about 500 waiting packets, and a sweep pings each member four times.
const MIN_MEMBERS: usize = 200;

impl Runner {
    /// Checks the buffer once, when the cluster has become large enough for it to matter.
    pub(super) fn check_send_buffer(&mut self) {
        let members = self.node.live_count();
        if self.is_send_buffer_checked || members < MIN_MEMBERS {
            return;
        }
        self.is_send_buffer_checked = true;
        let Some(len) = self.channel.udp_socket().and_then(granted_len) else { return };
        if len < SOCKET_BUFFER_LEN {
            tracing::warn!(
                "the kernel has capped the socket's send buffer at {len} bytes, and this cluster \
                 has {members} members; if many hosts on this subnet fail at once, packets to \
                 running members may be dropped; set net.core.wmem_max to at least \
                 {SOCKET_BUFFER_LEN}, and restart this member"
            );
        }
    }
}

/// Returns the size in the unit of `wmem_max`. Linux reports twice that, to cover its bookkeeping.
fn granted_len(socket: &DatagramSocket) -> Option<usize> {
    let reported = socket2::SockRef::from(&socket.std_socket).send_buffer_size().ok()?;
    Some(reported / 2)
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};
    use std::net::SocketAddr;
    use std::ops::Range;
    use std::sync::Arc;

    use swim_protocol::wire::{Header, PacketWriter, Update};
    use swim_protocol::{Incarnation, Label, NodeId, NodeInfo};

    use super::*;
    use crate::Builder;

    #[tokio::test]
    async fn a_capped_buffer_causes_one_warning_when_the_cluster_is_large() {
        let (_swim, mut runner) = Builder::default().bind("127.0.0.1:0").build().await.unwrap();
        let socket = socket2::SockRef::from(&runner.channel.udp_socket().unwrap().std_socket);
        socket.set_send_buffer_size(100_000).unwrap();

        assert_eq!(log_after_adding(&mut runner, 1..199), "");
        let log = log_after_adding(&mut runner, 199..200);
        assert!(log.contains("at 100000 bytes, and this cluster has 200 members"), "{log}");
        assert_eq!(log_after_adding(&mut runner, 200..300), "");
    }

    fn log_after_adding(runner: &mut Runner, ids: Range<u16>) -> String {
        for number in ids {
            let id = NodeId::new(number.into());
            let incarnation = Incarnation::default();
            let info = NodeInfo::new(incarnation, SocketAddr::from(([127, 0, 0, 1], number)));
            let header = Header { label: Label::new(""), sender: id, incarnation, period: 0 };
            let mut packet = [0; 128];
            let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
            assert!(writer.write_update(&Update::alive(id, info)));
            let len = writer.finish();
            runner.node.preload_members(&packet[..len], runner.clock.now());
        }
        let (mut reader, writer) = io::pipe().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(writer)).finish();
        tracing::subscriber::with_default(subscriber, || runner.check_send_buffer());
        let mut log = String::new();
        reader.read_to_string(&mut log).unwrap();
        log
    }
}
