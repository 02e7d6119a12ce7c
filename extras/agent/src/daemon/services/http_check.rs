//! A minimal HTTP/1.1 client for health checks, with support for redirects.
//!
//! Some servers send invalid headers, never finish their response, or respond before they receive
//! the request. An HTTP library would reject such responses, so this module parses them line by
//! line.

use std::fmt;
use std::time::Duration;

use fluent_uri::component::Scheme;
use fluent_uri::{Uri, UriRef};
use hyper::http::uri::Authority;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_buf, sink,
};
use tokio::time::timeout;

use super::check_connection::{CheckEndpoint, is_same_host, strip_brackets};
use super::check_error::CheckError;
use super::definition::{HTTP_PORT, HttpOptions};

/// Maximum number of response bytes to read.
const MAX_RESPONSE_LEN: u64 = 1 << 20;
/// How long to keep draining the response body, because some responses never end.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// The HTTP status after which the connection stops using HTTP.
const SWITCHING_PROTOCOLS: u16 = 101;
/// Maximum number of redirects to follow, as in Consul.
const MAX_REDIRECTS: usize = 10;
/// Maximum length of the `Location` header, in bytes.
const MAX_LOCATION_LEN: usize = 8 << 10;
/// The bytes to percent-encode in a `Location` header. Some servers send them, but they are not
/// valid in a request line.
const LOCATION_ENCODE_SET: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
/// All bytes except those that give a path its structure.
const OPAQUE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'?').remove(b'.');

#[derive(Debug)]
struct Request {
    endpoint: CheckEndpoint,
    /// The request path, including the query string.
    path: String,
    options: HttpOptions,
}

/// The URL that a redirect leads to.
struct RedirectTarget {
    scheme: String,
    /// The host and port, or `None` if the redirect is relative to the server.
    authority: Option<String>,
    /// The path, including the query string.
    path: String,
}

/// Runs an HTTP check: sends the request and follows redirects on the same host.
///
/// # Errors
///
/// Returns an error if there is no response, if the final status is not 2xx, or if a redirect leads
/// elsewhere, because then the service itself has not answered.
pub async fn run_http_check(
    endpoint: CheckEndpoint,
    path: &str,
    options: &HttpOptions,
) -> Result<(), CheckError> {
    let mut request = Request { endpoint, path: path.to_owned(), options: options.clone() };
    for _ in 0..=MAX_REDIRECTS {
        let (status, location) = request.send().await?;
        if (200..300).contains(&status) {
            return Ok(());
        }
        let Some(location) = location else {
            return Err(CheckError::new(format!("HTTP status {status}")));
        };
        request = request.redirected_request(status, &location)?;
    }
    Err(CheckError::new(format!("more than {MAX_REDIRECTS} redirects")))
}

impl Request {
    /// Sends the request. Returns the response status, and the `Location` if the response is a
    /// redirect to follow.
    async fn send(&self) -> Result<(u16, Option<String>), CheckError> {
        let mut stream = self.endpoint.connect().await?;
        // Ignore write errors, because the server may already have responded and closed the
        // connection.
        let _ = stream.write_all(self.encode().as_bytes()).await;
        let mut response = BufReader::new(stream.take(MAX_RESPONSE_LEN));
        let status = read_status(&mut response).await?;
        let mut location = None;
        if matches!(status, 301..=303 | 307 | 308) && !self.options.no_redirects {
            location = read_location_header(&mut response).await?;
        }
        // Drain the response in the background, because servers log an error if their response is
        // not read.
        tokio::spawn(async move {
            let _ = timeout(BODY_TIMEOUT, copy_buf(&mut response, &mut sink())).await;
        });
        Ok((status, location))
    }

    fn encode(&self) -> String {
        let HttpOptions { headers, body, .. } = &self.options;
        let CheckEndpoint { host, port, .. } = &self.endpoint;
        let mut authority = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        if *port != HTTP_PORT {
            authority += &format!(":{port}");
        }
        let mut text = format!("{} {} HTTP/1.1\r\n", self.method(), self.path);
        for (name, value) in [
            ("host", &*authority),
            ("user-agent", "swim"),
            ("accept", "*/*"),
            ("connection", "close"),
        ] {
            if self.header(name).is_none() {
                text += &format!("{name}: {value}\r\n");
            }
        }
        for (name, value) in headers {
            text += &format!("{name}: {value}\r\n");
        }
        if !body.is_empty() || matches!(self.method(), "POST" | "PUT" | "PATCH") {
            text += &format!("content-length: {}\r\n", body.len());
        }
        text + "\r\n" + body
    }

    /// Returns the request that follows a redirect, or an error if it must not be followed.
    fn redirected_request(mut self, status: u16, location: &str) -> Result<Self, CheckError> {
        // 1. As in browsers, only 307 and 308 redirects preserve the method and the body.
        if status < 307 {
            self.options.method.take_if(|method| method != "HEAD");
            self.options.body.clear();
        }

        // 2. A relative reference stays on the same server.
        let invalid = || CheckError::new(format!("HTTP status {status} with an invalid Location"));
        let target = RedirectTarget::resolve(&self.path, location).ok_or_else(invalid)?;
        let not_followed = |which: &str| {
            CheckError::new(format!("HTTP status {status} redirects to {target}, which {which}"))
        };
        if target.scheme != "http" {
            return Err(not_followed("is not plain HTTP"));
        }
        self.path.clone_from(&target.path);
        let Some(authority) = &target.authority else { return Ok(self) };

        // 3. An absolute URL stays on the same server if it names the server's address or the
        //    virtual host that the check requests.
        let authority: Authority = authority.parse().map_err(|_| invalid())?;
        let (host, port) = host_and_port(&authority).ok_or_else(invalid)?;
        let virtual_host = self.header("host").and_then(|host| host.parse::<Authority>().ok());
        let virtual_host = virtual_host.as_ref().and_then(host_and_port);
        let virtual_port = virtual_host.filter(|it| is_same_host(it.0, host)).map(|it| it.1);
        if virtual_port.is_none() && !is_same_host(&self.endpoint.host, host) {
            return Err(not_followed("is on another host"));
        }
        if port == self.endpoint.port || virtual_port == Some(port) {
            return Ok(self);
        }

        // 4. A redirect to a different port reaches a different process, such as this agent's API,
        //    which trusts requests from the agent's user. Never send that process a write request
        //    or the check's credentials.
        if !matches!(self.method(), "GET" | "HEAD") {
            return Err(not_followed("is on another port, where only GET and HEAD are sent"));
        }
        self.endpoint.port = port;
        self.options = HttpOptions { method: self.options.method, ..HttpOptions::default() };
        Ok(self)
    }

    fn method(&self) -> &str {
        self.options.method.as_deref().unwrap_or("GET")
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.options.headers.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

async fn read_status(response: &mut (impl AsyncBufRead + Unpin)) -> Result<u16, CheckError> {
    let mut line = Vec::new();
    loop {
        line.clear();
        response.read_until(b'\n', &mut line).await?;
        if !line.ends_with(b"\n") {
            return Err(CheckError::new("the connection was closed without a response"));
        }
        let text = String::from_utf8_lossy(&line);
        let mut tokens = text.split_whitespace();
        let version = tokens.next().unwrap_or_default();
        let status = tokens.next().and_then(|status| status.parse().ok());
        let Some(status) = status.filter(|_| version.starts_with("HTTP/")) else {
            return Err(CheckError::new("the response is not HTTP"));
        };
        // A 1xx response other than 101 is informational. Skip its headers and read the final
        // response.
        if !(100..200).contains(&status) || status == SWITCHING_PROTOCOLS {
            return Ok(status);
        }
        while !line.trim_ascii().is_empty() {
            line.clear();
            response.read_until(b'\n', &mut line).await?;
        }
    }
}

/// Reads the `Location` header and percent-encodes it for a request line. Returns `None` if the
/// header is missing or too long.
async fn read_location_header(
    response: &mut (impl AsyncBufRead + Unpin),
) -> Result<Option<String>, CheckError> {
    const NAME: &[u8] = b"location:";
    let mut line = Vec::new();
    loop {
        line.clear();
        response.read_until(b'\n', &mut line).await?;
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        if let Some((name, value)) = line.split_at_checked(NAME.len())
            && name.eq_ignore_ascii_case(NAME)
        {
            let value = value.trim_ascii();
            let is_usable = (1..=MAX_LOCATION_LEN).contains(&value.len());
            return Ok(is_usable.then(|| percent_encode(value, LOCATION_ENCODE_SET).to_string()));
        }
    }
}

impl RedirectTarget {
    /// Resolves `location` against the path of a request (RFC 3986, section 5.2).
    ///
    /// Real URLs contain characters that the RFC forbids, as in `?ids[]=1|2`. All text is therefore
    /// encoded for the parser and decoded afterward, so the server gets back its own bytes.
    fn resolve(path: &str, location: &str) -> Option<Self> {
        let encode = |text: &str| percent_encode(text.as_bytes(), OPAQUE_SET).to_string();
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let location = location.split('#').next()?;
        let reference = match location.split_once(':') {
            Some((scheme, rest)) if Scheme::new(scheme).is_some() => {
                format!("{scheme}:{}", encode(rest))
            }
            _ => encode(location),
        };
        let reference = UriRef::parse(reference).ok()?;
        let base = Uri::parse(format!("http://server{}", encode(path))).ok()?;
        let url = reference.resolve_against(&base).ok()?;
        let path = if url.path().is_empty() { "/" } else { url.path().as_str() };
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let is_absolute = reference.has_scheme() || reference.has_authority();
        Some(Self {
            scheme: url.scheme().as_str().to_ascii_lowercase(),
            authority: is_absolute.then(|| decode(url.authority().map_or("", |it| it.as_str()))),
            path: decode(&format!("{path}{query}")),
        })
    }
}

/// Prints the URL without its user and its query. They can hold credentials, and all members see
/// the reason for a failure.
impl fmt::Display for RedirectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.authority.as_deref().and_then(|it| it.rsplit('@').next());
        let path = self.path.split(['?', ';']).next().unwrap_or_default();
        write!(f, "{}://{}{path}", self.scheme, host.unwrap_or_default())
    }
}

fn host_and_port(authority: &Authority) -> Option<(&str, u16)> {
    let host = Some(authority.host()).filter(|host| !host.is_empty())?;
    Some((strip_brackets(host), authority.port_u16().unwrap_or(HTTP_PORT)))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::daemon::ServiceDefinition;
    use crate::daemon::definition::CheckKind;

    fn request(tokens: &str) -> Request {
        let mut service: ServiceDefinition = format!("web:80 {tokens}").parse().unwrap();
        let run_http_check = service.checks.remove(0);
        let CheckKind::Http(target, path) = run_http_check.kind else { panic!("{tokens}") };
        let endpoint = CheckEndpoint::new(([127, 0, 0, 1], 80).into(), &target);
        Request { endpoint, path, options: run_http_check.http }
    }

    /// Runs a check against a server that sends these responses in turn, and then starts over.
    async fn checked(tokens: &str, responses: &[&str]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let Request { endpoint, path, options } = request(&format!("http=:{port}/ {tokens}"));
        let server = async {
            for response in responses.iter().cycle() {
                let (mut client, _) = listener.accept().await.unwrap();
                let _ = client.read(&mut [0; 1_024]).await;
                let _ = client.write_all(format!("HTTP/1.1 {response}\r\n\r\n").as_bytes()).await;
            }
        };
        tokio::select! {
            result = run_http_check(endpoint, &path, &options) => result.map_err(|it| it.reason),
            () = server => unreachable!(),
        }
    }

    #[tokio::test]
    async fn the_status_after_a_limited_number_of_redirects_decides() {
        let login = "302 Found\r\nx: y\r\nLocation: /login";
        let long = format!("302 Found\r\nlocation: /{}", "x".repeat(MAX_LOCATION_LEN));
        let endless = format!("302 Found\r\n{}location: /", "x: y\r\n".repeat(200_000));
        for (tokens, responses, reason) in [
            ("", &[login, "200 OK"][..], None),
            ("", &[login, "503 No"], Some("HTTP status 503")),
            ("", &[login], Some("more than 10 redirects")),
            ("", &["301 x\r\nlocation: https://127.0.0.1/", "200 OK"], Some("https://127.0.0.1/,")),
            ("", &["302 x\r\nlocation: //me:pw@sso/in?key=1", "200 OK"], Some(" http://sso/in,")),
            ("", &["302 x\r\nlocation: //localhost:1", "200 OK"], Some("http://localhost:1/,")),
            ("method=PUT", &["307 x\r\nlocation: //127.0.0.1:1/", "200 OK"], Some("127.0.0.1:1/,")),
            ("", &["302 x\r\nlocation: http://[", "200 OK"], Some("invalid Location")),
            ("", &["304 x\r\nlocation: /", "200 OK"], Some("HTTP status 304")),
            ("", &[&long, "200 OK"], Some("HTTP status 302")),
            ("", &[&endless, "200 OK"], Some("HTTP status 302")),
            ("no-redirects", &[login, "200 OK"], Some("HTTP status 302")),
        ] {
            match (checked(tokens, responses).await, reason) {
                (Ok(()), None) => {}
                (Err(actual), Some(reason)) if actual.contains(reason) => {}
                (result, _) => panic!("{:.80}: {result:?}", responses[0]),
            }
        }
    }

    #[test]
    fn a_request_has_the_method_headers_and_body_of_its_check() {
        let tokens = "http=http://[127.0.0.1]:81/x method=post header=Accept=a%20b body={}";
        let text = "POST /x HTTP/1.1\r\nhost: 127.0.0.1:81\r\nuser-agent: swim\r\n\
                    connection: close\r\nAccept: a b\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(request(tokens).encode(), text);
        assert!(request("http=http://[::1]/").encode().contains("host: [::1]\r\n"));
    }

    /// Attack: redirecting an HTTP check, to make the agent send requests elsewhere. The agent
    /// stays on the same host, and reads at most 1 MiB per response.
    #[test]
    fn redirects_stay_on_the_host_and_only_read_other_ports() {
        let tokens = "http=http://a:81/b/c?q method=PUT header=Host=site header=Key=k";
        for (status, location, expected) in [
            (307, "/x#y", Some("PUT 81 /x 2")),
            (302, "x?u=http://b/", Some("GET 81 /b/x?u=http://b/ 2")),
            (303, "../../x/.", Some("GET 81 /x/ 2")),
            (308, "?r", Some("PUT 81 /b/c?r 2")),
            (307, "HTTP://A:81", Some("PUT 81 / 2")),
            (307, "//site/x", Some("PUT 81 /x 2")),
            (302, "http://a:8500/v1/agent/self", Some("GET 8500 /v1/agent/self 0")),
            (307, "http://a:8500/v1/agent/self", None),
            (302, "//b:81/", None),
            (302, "http://a:81@b/", None),
            (302, "file:///etc/passwd", None),
        ] {
            let next = request(tokens).redirected_request(status, location).ok().map(|next| {
                let Request { endpoint, path, options } = &next;
                assert_eq!(endpoint.host, "a");
                format!("{} {} {path} {}", next.method(), endpoint.port, options.headers.len())
            });
            assert_eq!(next.as_deref(), expected, "{location}");
        }
    }

    /// Servers send such locations, and browsers follow them.
    #[test]
    fn a_redirect_keeps_characters_that_a_url_should_not_have() {
        for (location, path) in [
            ("", "/é|/a[1]?q={}"),
            ("x?a[]=1|2&b={^}&c=100%#a#b", "/é|/x?a[]=1|2&b={^}&c=100%"),
            ("/a%2Fb/%2e%2e/c%20d", "/a%2Fb/%2e%2e/c%20d"),
            ("1:2", "/é|/1:2"),
            ("//[::1]:81/x?a[]=1", "/x?a[]=1"),
            ("http://[0::1]:81?a", "/?a"),
        ] {
            let mut request = request("http=http://[::1]:81/");
            request.path = "/é|/a[1]?q={}".to_owned();
            let next = request.redirected_request(302, location).unwrap();
            assert_eq!((&*next.path, next.endpoint.port), (path, 81), "{location}");
        }
    }

    #[tokio::test]
    async fn a_location_cannot_add_a_line_to_the_next_request() {
        let location =
            read_location_header(&mut &b"location: /a b\rx: \xff\r\n\r\n"[..]).await.unwrap();
        assert_eq!(location.as_deref(), Some("/a%20b%0Dx:%20%FF"));
    }
}
