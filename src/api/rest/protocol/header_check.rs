//! Validation of `Host` and `Transfer-Encoding` before routing (RFC 9112, sections 3.2 and 6.1).
//!
//! Accepting what a proxy parses differently would allow request smuggling.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, Version, header, uri::Authority};

use crate::{
    error::{ApiError, ErrorCode},
    request_id,
    rest::parsing::json::shorten,
};

static TIMEOUT: HeaderName = HeaderName::from_static("nomad-timeout");

/// Copies `:authority` into `Host` on HTTP/2 (RFC 9113, section 8.3.1), so that later checks are
/// the same for all versions.
pub fn set_host_from_authority<B>(request: &mut Request<B>) {
    if request.version() < Version::HTTP_2 || request.headers().contains_key(header::HOST) {
        return;
    }
    let named = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()));
    if let Some(Ok(host)) = named {
        request.headers_mut().insert(header::HOST, host);
    }
}

/// Checks that the headers fit in `max_bytes`, name exactly one host, and use a supported transfer
/// coding.
pub fn check(
    version: Version,
    target: &Uri,
    headers: &HeaderMap,
    max_bytes: u64,
) -> Result<(), ApiError> {
    // On HTTP/1.1, hyper has already rejected oversized headers.
    if version >= Version::HTTP_2 {
        request_id::check_size(headers, max_bytes)?;
    }
    check_host(version, target, headers)?;
    check_coding(headers)
}

fn check_host(version: Version, target: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let refuse = |detail: String| Err(ApiError::invalid("Host", detail));
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = match (hosts.next(), hosts.next()) {
        (Some(host), None) => host,
        (None, _) if version < Version::HTTP_11 => return Ok(()),
        (None, _) => {
            return refuse("the request names no host; HTTP/1.1 requires a Host header".into());
        }
        (Some(_), Some(_)) => {
            return refuse("the header Host is there several times; give it once".into());
        }
    };
    let text = || String::from_utf8_lossy(host.as_bytes());
    let is_host = host.is_empty() || Authority::try_from(host.as_bytes()).is_ok();
    if !is_host || host.as_bytes().contains(&b'@') {
        let text = shorten(&text()).to_string();
        return refuse(format!("Host is {text:?}, but must be a host name or address, and a port"));
    }
    // An authority in the target overrides `Host`. Requiring them to match spares other code that
    // rule.
    match target.authority() {
        Some(named) if !is_same_host(named.as_str(), &text()) => {
            let (named, text) = (shorten(named.as_str()), shorten(&text()).to_string());
            refuse(format!(
                "the request is for {named:?}, but Host is {text:?}; they must be the same"
            ))
        }
        _ => Ok(()),
    }
}

fn is_same_host(a: &str, b: &str) -> bool {
    let bare = |host: &str| host.strip_suffix(":80").unwrap_or(host).to_ascii_lowercase();
    bare(a) == bare(b)
}

/// Accepts only `chunked`. hyper rejects a body without framing, but would pass on one that is also
/// compressed, and it would be stored that way.
fn check_coding(headers: &HeaderMap) -> Result<(), ApiError> {
    let codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    let mut codings = codings.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let first = codings.next().map(<[u8]>::trim_ascii);
    let is_known = first.is_none_or(|coding| coding.eq_ignore_ascii_case(b"chunked"));
    if is_known && codings.next().is_none() {
        return Ok(());
    }
    let given = super::etag::header_text(headers, &header::TRANSFER_ENCODING);
    let detail = format!(
        "Transfer-Encoding is {given:?}, but only chunked is supported; send the body unencoded"
    );
    Err(ApiError {
        field: Some("Transfer-Encoding"),
        ..ApiError::new(ErrorCode::Unimplemented, detail)
    })
}

/// Parses `Nomad-Timeout`: the milliseconds within which the client wants a response.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, ApiError> {
    let Some(value) = headers.get(&TIMEOUT) else { return Ok(None) };
    let ms = value.to_str().ok().and_then(|text| text.parse::<u32>().ok()).filter(|ms| *ms > 0);
    ms.map(|ms| Some(Duration::from_millis(ms.into()))).ok_or_else(|| {
        let text = String::from_utf8_lossy(value.as_bytes());
        let text = crate::rest::parsing::json::shorten(&text);
        let detail = format!("Nomad-Timeout is {text:?}, but must be milliseconds, such as 500");
        ApiError::invalid("Nomad-Timeout", detail)
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn status(version: Version, target: &str, headers: &[(HeaderName, &'static str)]) -> u16 {
        let headers =
            headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(name, value);
        }
        check(version, &target.parse().unwrap(), &map, 100)
            .map_or_else(|e| e.code.http().as_u16(), |()| 200)
    }

    #[test]
    fn request_must_have_exactly_one_valid_host() {
        let table: [(&str, &[&'static str], u16); 13] = [
            ("/a", &["localhost:8080"], 200),
            ("/a", &["[::1]:8080"], 200),
            ("/a", &[""], 200),
            ("/a", &[], 400),
            ("/a", &["a", "a"], 400),
            ("/a", &["user@h"], 400),
            ("/a", &["a b"], 400),
            ("/a", &["a/b"], 400),
            ("http://h/a", &["h"], 200),
            ("http://H:80/a", &["h"], 200),
            ("http://other/a", &["h"], 400),
            ("http://user@h/a", &["h"], 400),
            ("http://h:81/a", &["h"], 400),
        ];
        for (target, hosts, expected) in table {
            let headers: Vec<_> = hosts.iter().map(|host| (header::HOST, *host)).collect();
            assert_eq!(status(Version::HTTP_11, target, &headers), expected, "{target} {hosts:?}");
        }
        assert_eq!(status(Version::HTTP_10, "/a", &[]), 200, "HTTP/1.0 knows no Host");
        let host = |version, target: &str| {
            let mut request = Request::builder().version(version).uri(target).body(()).unwrap();
            set_host_from_authority(&mut request);
            request.headers().get(header::HOST).map(|host| host.to_str().unwrap().to_owned())
        };
        assert_eq!(host(Version::HTTP_2, "http://h:81/a").unwrap(), "h:81");
        assert_eq!(host(Version::HTTP_11, "http://h:81/a"), None);
    }

    #[test]
    fn header_size_limit_applies_to_http2() {
        let headers = [(header::HOST, "h"), (header::USER_AGENT, "somebody who has much to say")];
        assert_eq!(status(Version::HTTP_2, "/a", &headers), 431);
        assert_eq!(status(Version::HTTP_2, "/a", &headers[..1]), 200);
    }

    #[test]
    fn only_chunked_transfer_encoding_is_accepted() {
        let host = (header::HOST, "h");
        let table: [(&[&'static str], u16); 8] = [
            (&[], 200),
            (&["chunked"], 200),
            (&["Chunked"], 200),
            (&["gzip, chunked"], 501),
            (&["gzip", "chunked"], 501),
            (&["deflate"], 501),
            (&["something"], 501),
            (&["chunked, chunked"], 501),
        ];
        for (codings, expected) in table {
            let codings = codings.iter().map(|coding| (header::TRANSFER_ENCODING, *coding));
            let headers: Vec<_> = [host.clone()].into_iter().chain(codings).collect();
            assert_eq!(status(Version::HTTP_11, "/a", &headers), expected, "{headers:?}");
        }
    }

    #[test]
    fn timeout_is_whole_milliseconds() {
        let parse = |text: &str| {
            timeout(&HeaderMap::from_iter([(
                "nomad-timeout".parse().unwrap(),
                text.parse().unwrap(),
            )]))
        };
        assert_eq!(parse("250"), Ok(Some(Duration::from_millis(250))));
        assert!(["0", "1s", "-1", ""].into_iter().all(|text| parse(text).is_err()));
    }
}
