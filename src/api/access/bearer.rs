//! Where a request has its token. Only a device's may be in the URL, which proxies and browsers log.

use headers::{Authorization, HeaderMapExt as _, authorization::Basic};
use http::{HeaderMap, HeaderName, header};

use crate::error::{ApiError, ErrorCode};

/// The start of the WebSocket subprotocol that holds a token.
pub const SUBPROTOCOL_PREFIX: &str = "bearer.";

const COOKIE_PREFIX: &str = "nomad_token=";

/// Where a browser that cannot set `Authorization` may put its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    None,
    /// For a WebSocket.
    Subprotocol,
    /// For an `EventSource`. Browsers add cookies to other sites' requests too, so only a route that
    /// changes nothing may accept one.
    Cookie,
}

/// Returns the error for a credential that is given, but not valid.
pub fn invalid(detail: impl Into<String>) -> ApiError {
    ApiError { field: Some("Authorization"), ..ApiError::new(ErrorCode::Unauthenticated, detail) }
}

/// Returns the request's token, if it has one.
pub fn find(headers: &HeaderMap, fallback: Fallback) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else {
        return Ok(match fallback {
            Fallback::None => None,
            Fallback::Subprotocol => {
                find_item(headers, header::SEC_WEBSOCKET_PROTOCOL, b',', SUBPROTOCOL_PREFIX)
            }
            Fallback::Cookie => find_item(headers, header::COOKIE, b';', COOKIE_PREFIX),
        });
    };
    if values.next().is_some() {
        return Err(invalid("the header Authorization is there several times; give it once"));
    }
    match value.to_str().ok().and_then(|text| text.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        _ => Err(invalid("the header Authorization must be `Bearer`, a space and the token")),
    }
}

/// Makes the parameter `token`, or else the password of basic authentication, the request's bearer token. The parameter is
/// removed, so that nothing can log it.
pub fn take_device_token(headers: &mut HeaderMap, query: &mut String) {
    let mut in_url = None;
    if query.contains("token=") {
        let (tokens, others): (Vec<_>, Vec<_>) =
            query.split('&').partition(|it| it.starts_with("token="));
        let first = tokens.first().and_then(|it| form_urlencoded::parse(it.as_bytes()).next());
        in_url = first.map(|(_, token)| token.into_owned());
        *query = others.join("&");
    }
    let password = || Some(headers.typed_get::<Authorization<Basic>>()?.password().to_owned());
    if let Some(token) = in_url.or_else(password) {
        // Whatever no header can hold must still count as an invalid credential.
        let token = token.trim().replace(|letter: char| !letter.is_ascii_graphic(), "?");
        Authorization::bearer(&token).into_iter().for_each(|bearer| headers.typed_insert(bearer));
    }
}

/// Returns the rest of the first item of a list that starts with `prefix`.
fn find_item<'a>(
    headers: &'a HeaderMap,
    name: HeaderName,
    separator: u8,
    prefix: &str,
) -> Option<&'a str> {
    let lists = headers.get_all(name).into_iter();
    let mut items = lists.flat_map(|list| list.as_bytes().split(move |byte| *byte == separator));
    items.find_map(|item| std::str::from_utf8(item).ok()?.trim().strip_prefix(prefix))
}
