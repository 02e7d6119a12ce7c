//! The subscriber is global, so this test has a process of its own.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swim_tokio::Swim;
use swim_transports::Tcp;
use tokio::time::{sleep, timeout};

#[tokio::test]
async fn a_refused_connection_is_logged_with_its_address() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("tcp.log");
    let file = Arc::new(File::create(&path).unwrap());
    tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_writer(file).init();

    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let tcp = Tcp::new(([127, 0, 0, 1], 0).into());
    let (builder, _) = tcp.listen(Swim::builder("a").seed(closed)).unwrap();
    builder.start().await.unwrap();
    let line = format!("the connection to {closed} failed");
    let logged = async {
        while !fs::read_to_string(&path).unwrap().contains(&line) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), logged).await.unwrap();
}
