//! The core's φ-accrual monitor as a layer, as in `examples/leader.rs`.

use std::time::Duration;

use swim_tokio::swim_protocol::{Monitor, Phi};
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

use crate::common::virtual_cluster;

const INTERVAL: Duration = Duration::from_millis(100);

#[tokio::test(start_paused = true)]
async fn a_monitor_can_be_started_and_replaced_while_the_member_runs() {
    let network = TestNetwork::new(1);
    let peers = virtual_cluster(&network, 2).await;
    let (builder, layer) = network.builder("a").seed("m0").add_layer(None::<Monitor>);
    builder.start().await.unwrap().wait_synchronized().await.unwrap();
    let phi = async || layer.call(|monitor, cx| monitor.unwrap().phi(cx.now())).await.unwrap();

    for (name, id) in [("m0", peers[0].id()), ("m1", peers[1].id())] {
        let start = layer.call(move |it, cx| *it = Monitor::new(id, INTERVAL, cx.now()).ok());
        start.await.unwrap();
        sleep(10 * INTERVAL).await;
        assert_eq!(phi().await, Phi::ZERO);
        network.partition([name]);
        sleep(Duration::from_millis(350)).await;
        assert!(phi().await >= Phi::new(8));
        network.heal();
        sleep(INTERVAL).await;
        assert_eq!(phi().await, Phi::ZERO);
    }
}
