//! The requests of an HTTP check, and the redirects that it follows.
//!
//! Some servers send invalid headers, a response without an end, or the response before the
//! request. An HTTP library would reject these, so this module reads lines.

use std::time::Duration;

use hyper::Uri;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_buf, sink,
};
use tokio::time::timeout;

use super::check::Problem;
use super::connect::{Endpoint, is_same_host, without_brackets};
use super::definition::{HTTP_PORT, HttpOptions};

/// How much of a response is read, in bytes.
const RESPONSE_LEN_MAX: u64 = 1 << 20;
/// How long the rest of a response is read. Some never end.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// The status after which the connection is no longer HTTP.
const SWITCHING_PROTOCOLS: u16 = 101;
/// The same limit as in Consul.
const REDIRECTS_MAX: usize = 10;
/// Maximum length of the `Location` header, in bytes.
const LOCATION_LEN_MAX: usize = 8 << 10;
/// Servers send these bytes in `Location`, but they are not valid in a request line.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

#[derive(Debug)]
struct Request {
    endpoint: Endpoint,
    /// With the query.
    path: String,
    options: HttpOptions,
}

/// Sends the request of a check and follows redirects on the same host.
///
/// # Errors
///
/// There is no response, or the final status is not 2xx.
pub async fn check(endpoint: Endpoint, path: &str, options: &HttpOptions) -> Result<(), Problem> {
    let mut request = Request { endpoint, path: path.to_owned(), options: options.clone() };
    for _ in 0..=REDIRECTS_MAX {
        let (status, location) = request.send().await?;
        if (200..300).contains(&status) {
            return Ok(());
        }
        let Some(location) = location else {
            return Err(Problem::new(format!("HTTP status {status}")));
        };
        // The service has responded, such as with a redirect to https or to a login provider.
        // Whether that other server is healthy is not the question.
        let Some(next) = request.redirected(status, &location)? else { return Ok(()) };
        request = next;
    }
    Err(Problem::new(format!("more than {REDIRECTS_MAX} redirects")))
}

impl Request {
    /// Returns the status, and the location if the response is a redirect to follow.
    async fn send(&self) -> Result<(u16, Option<String>), Problem> {
        let mut stream = self.endpoint.connect().await?;
        // An error if the server has already responded and closed the connection.
        let _ = stream.write_all(self.text().as_bytes()).await;
        let mut response = BufReader::new(stream.take(RESPONSE_LEN_MAX));
        let status = read_status(&mut response).await?;
        let mut location = None;
        if matches!(status, 301..=303 | 307 | 308) && !self.options.no_redirects {
            location = read_location(&mut response).await?;
        }
        // A server logs an error if its response is not read.
        tokio::spawn(async move {
            let _ = timeout(BODY_TIMEOUT, copy_buf(&mut response, &mut sink())).await;
        });
        Ok((status, location))
    }

    fn text(&self) -> String {
        let HttpOptions { headers, body, .. } = &self.options;
        let Endpoint { host, port, .. } = &self.endpoint;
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

    /// The request that follows a redirect. `None` if the redirect is not followed.
    fn redirected(mut self, status: u16, location: &str) -> Result<Option<Self>, Problem> {
        // 1. As in browsers, only 307 and 308 repeat the method and the body.
        if status < 307 {
            self.options.method.take_if(|method| method != "HEAD");
            self.options.body.clear();
        }

        // 2. A relative reference stays on the same server.
        let location = location.split('#').next().unwrap_or_default();
        let url = match scheme_of(location) {
            Some(scheme) if scheme.eq_ignore_ascii_case("http") => location.to_owned(),
            Some(_) => return Ok(None),
            None if location.starts_with("//") => format!("http:{location}"),
            None => return Ok(Some(Self { path: join(&self.path, location), ..self })),
        };

        // 3. So does a URL with its address, or with the virtual host that the check asks for.
        let invalid = || Problem::new(format!("HTTP status {status} with an invalid Location"));
        let url: Uri = url.parse().map_err(|_| invalid())?;
        let (host, port) = host_and_port(&url).ok_or_else(invalid)?;
        self.path = join("/", url.path_and_query().map_or("/", |path| path.as_str()));
        let virtual_host = self.header("host").and_then(|host| host.parse::<Uri>().ok());
        let virtual_host = virtual_host.as_ref().and_then(host_and_port);
        let virtual_port = virtual_host.filter(|it| is_same_host(it.0, host)).map(|it| it.1);
        if virtual_port.is_none() && !is_same_host(&self.endpoint.host, host) {
            return Ok(None);
        }
        if port == self.endpoint.port || virtual_port == Some(port) {
            return Ok(Some(self));
        }

        // 4. Another port is another program, such as the API of this agent, which trusts the
        // agent's user. It must get neither a write request nor the credentials of the check.
        if !matches!(self.method(), "GET" | "HEAD") {
            return Ok(None);
        }
        self.endpoint.port = port;
        self.options = HttpOptions { method: self.options.method, ..HttpOptions::default() };
        Ok(Some(self))
    }

    fn method(&self) -> &str {
        self.options.method.as_deref().unwrap_or("GET")
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.options.headers.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

async fn read_status(response: &mut (impl AsyncBufRead + Unpin)) -> Result<u16, Problem> {
    let mut line = Vec::new();
    loop {
        line.clear();
        response.read_until(b'\n', &mut line).await?;
        if !line.ends_with(b"\n") {
            return Err(Problem::new("the connection was closed without an answer"));
        }
        let text = String::from_utf8_lossy(&line);
        let mut words = text.split_whitespace();
        let version = words.next().unwrap_or_default();
        let status = words.next().and_then(|status| status.parse().ok());
        let Some(status) = status.filter(|_| version.starts_with("HTTP/")) else {
            return Err(Problem::new("its answer is not HTTP"));
        };
        // Other 1xx responses are interim ones: the real response follows their headers.
        if !(100..200).contains(&status) || status == SWITCHING_PROTOCOLS {
            return Ok(status);
        }
        while !line.trim_ascii().is_empty() {
            line.clear();
            response.read_until(b'\n', &mut line).await?;
        }
    }
}

/// The `Location` header, escaped for a request line. `None` if it is missing or too long.
async fn read_location(
    response: &mut (impl AsyncBufRead + Unpin),
) -> Result<Option<String>, Problem> {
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
            let is_usable = (1..=LOCATION_LEN_MAX).contains(&value.len());
            return Ok(is_usable.then(|| percent_encode(value, ESCAPED).to_string()));
        }
    }
}

/// `None` for a relative reference (RFC 3986, section 4.2).
fn scheme_of(location: &str) -> Option<&str> {
    let (scheme, _) = location.split_once(':')?;
    let is_valid = scheme.starts_with(|it: char| it.is_ascii_alphabetic())
        && scheme.chars().all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it));
    is_valid.then_some(scheme)
}

fn host_and_port(url: &Uri) -> Option<(&str, u16)> {
    let host = url.host().filter(|host| !host.is_empty())?;
    Some((without_brackets(host), url.port_u16().unwrap_or(HTTP_PORT)))
}

/// Resolves a relative reference against the path of a request (RFC 3986, section 5.2).
fn join(base: &str, reference: &str) -> String {
    if reference.is_empty() {
        return base.to_owned();
    }
    let base = base.split('?').next().unwrap_or_default();
    let (path, query) = reference.split_at(reference.find('?').unwrap_or(reference.len()));
    let merged = if path.is_empty() {
        base.to_owned()
    } else if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("{}/{path}", base.rsplit_once('/').unwrap_or_default().0)
    };
    let mut segments = Vec::new();
    for segment in merged.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    if merged.ends_with("/.") || merged.ends_with("/..") {
        segments.push("");
    }
    format!("/{}{query}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::agent::Definition;
    use crate::agent::definition::Kind;

    fn request(words: &str) -> Request {
        let mut service: Definition = format!("web:80 {words}").parse().unwrap();
        let check = service.checks.remove(0);
        let Kind::Http(place, path) = check.kind else { panic!("{words}") };
        let endpoint = Endpoint::new(([127, 0, 0, 1], 80).into(), &place);
        Request { endpoint, path, options: check.http }
    }

    /// Runs a check against a server that sends these responses in turn, and then starts over.
    async fn checked(words: &str, responses: &[&str]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let Request { endpoint, path, options } = request(&format!("http=:{port}/ {words}"));
        let server = async {
            for response in responses.iter().cycle() {
                let (mut client, _) = listener.accept().await.unwrap();
                let _ = client.read(&mut [0; 1_024]).await;
                let _ = client.write_all(format!("HTTP/1.1 {response}\r\n\r\n").as_bytes()).await;
            }
        };
        tokio::select! {
            result = check(endpoint, &path, &options) => result.map_err(|it| it.reason),
            () = server => unreachable!(),
        }
    }

    #[tokio::test]
    async fn the_status_after_a_limited_number_of_redirects_decides() {
        let login = "302 Found\r\nx: y\r\nLocation: /login";
        let long = format!("302 Found\r\nlocation: /{}", "x".repeat(LOCATION_LEN_MAX));
        let endless = format!("302 Found\r\n{}location: /", "x: y\r\n".repeat(200_000));
        for (words, responses, reason) in [
            ("", &[login, "200 OK"][..], None),
            ("", &[login, "503 No"], Some("HTTP status 503")),
            ("", &[login], Some("more than 10 redirects")),
            ("", &["301 x\r\nlocation: https://127.0.0.1/", "503 No"], None),
            ("", &["302 x\r\nlocation: http://[", "200 OK"], Some("invalid Location")),
            ("", &["304 x\r\nlocation: /", "200 OK"], Some("HTTP status 304")),
            ("", &[&long, "200 OK"], Some("HTTP status 302")),
            ("", &[&endless, "200 OK"], Some("HTTP status 302")),
            ("no-redirects", &[login, "200 OK"], Some("HTTP status 302")),
        ] {
            match (checked(words, responses).await, reason) {
                (Ok(()), None) => {}
                (Err(actual), Some(reason)) if actual.contains(reason) => {}
                (result, _) => panic!("{:.80}: {result:?}", responses[0]),
            }
        }
    }

    #[test]
    fn a_request_has_the_method_headers_and_body_of_its_check() {
        let words = "http=http://[127.0.0.1]:81/x method=post header=Accept=a%20b body={}";
        let text = "POST /x HTTP/1.1\r\nhost: 127.0.0.1:81\r\nuser-agent: swim\r\n\
                    connection: close\r\nAccept: a b\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(request(words).text(), text);
        assert!(request("http=http://[::1]/").text().contains("host: [::1]\r\n"));
    }

    #[test]
    fn redirects_stay_on_the_host_and_only_read_other_ports() {
        let words = "http=http://a:81/b/c?q method=PUT header=Host=site header=Key=k";
        for (status, location, expected) in [
            (307, "/x#y", Some("PUT 81 /x 2")),
            (302, "x?u=http://b/", Some("GET 81 /b/x?u=http://b/ 2")),
            (303, "../../x/.", Some("GET 81 /x/ 2")),
            (308, "?r", Some("PUT 81 /b/c?r 2")),
            (307, "HTTP://A:81", Some("PUT 81 / 2")),
            (307, "//site/x", Some("PUT 81 /x 2")),
            (302, "http://a:8500/v1/kv/x", Some("GET 8500 /v1/kv/x 0")),
            (307, "http://a:8500/v1/kv/x", None),
            (302, "//b:81/", None),
            (302, "http://a:81@b/", None),
            (302, "file:///etc/passwd", None),
        ] {
            let next = request(words).redirected(status, location).unwrap().map(|next| {
                let Request { endpoint, path, options } = &next;
                assert_eq!(endpoint.host, "a");
                format!("{} {} {path} {}", next.method(), endpoint.port, options.headers.len())
            });
            assert_eq!(next.as_deref(), expected, "{location}");
        }
    }

    #[tokio::test]
    async fn a_location_cannot_add_a_line_to_the_next_request() {
        let location = read_location(&mut &b"location: /a b\rx: \xff\r\n\r\n"[..]).await.unwrap();
        assert_eq!(location.as_deref(), Some("/a%20b%0Dx:%20%FF"));
    }
}
