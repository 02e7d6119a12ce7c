//! A sharded cache over HTTP: each key is at one of the members that work. In this folder:
//!
//! ```sh
//! cargo run -- cache-1 127.0.0.1:7001 127.0.0.1:8001
//! cargo run -- cache-2 127.0.0.1:7002 127.0.0.1:8002 127.0.0.1:7001   # in a second terminal
//! curl -X PUT -d Ada 127.0.0.1:8001/user-4711 && curl 127.0.0.1:8002/user-4711
//! ```

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::{Router, routing::get};
use swim_tokio::{MemberWatch, Swim};

/// Marks a request of another cache. It is not passed on again: two lists can differ for a moment.
const FORWARDED: &str = "x-forwarded";

#[derive(Clone)]
struct Cache {
    swim: Swim,
    caches: MemberWatch,
    values: Arc<Mutex<HashMap<String, Bytes>>>,
    client: reqwest::Client,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [name, bind, http, seeds @ ..] = &args[..] else {
        return Err("usage: http-cache NAME SWIM-ADDRESS HTTP-ADDRESS [SEED]...".into());
    };
    let listener = tokio::net::TcpListener::bind(http).await?;
    let swim = Swim::builder(name).bind(bind).tag("http", http).join_all(seeds).start().await?;
    let cache = Cache {
        swim: swim.clone(),
        caches: swim.watch(|member| member.tag("http").is_some()),
        values: Arc::default(),
        client: reqwest::Client::builder().timeout(Duration::from_millis(500)).build()?,
    };
    let router = Router::new().route("/{key}", get(serve).put(serve)).with_state(cache);
    let leave = async move {
        // After an error too, the cache should end.
        let _ = tokio::signal::ctrl_c().await;
        let _ = swim.leave().await;
    };
    Ok(axum::serve(listener, router).with_graceful_shutdown(leave).await?)
}

/// Asks the owner of the key, then the next one, and at last answers itself.
async fn serve(
    State(cache): State<Cache>,
    Path(key): Path<String>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    body: Bytes,
) -> (StatusCode, Bytes) {
    for owner in cache.caches.owners(&key, 2) {
        if owner.id == cache.swim.id() || headers.contains_key(FORWARDED) {
            break;
        }
        let url = format!("http://{}{uri}", owner.tag("http").unwrap_or_default());
        let request = cache.client.request(method.clone(), url).header(FORWARDED, "1");
        match send(request.body(body.clone())).await {
            Ok(answer) => return answer,
            // The cluster learns soon if it has failed. An error if this member has ended.
            Err(_) => _ = cache.swim.check(owner.id).await,
        }
    }
    let mut values = cache.values.lock().unwrap();
    if method == Method::PUT {
        values.insert(key, body);
        return (StatusCode::NO_CONTENT, Bytes::new());
    }
    match values.get(&key) {
        Some(value) => (StatusCode::OK, value.clone()),
        None => (StatusCode::NOT_FOUND, Bytes::new()),
    }
}

async fn send(request: reqwest::RequestBuilder) -> reqwest::Result<(StatusCode, Bytes)> {
    let answer = request.send().await?;
    Ok((answer.status(), answer.bytes().await?))
}
