//! Requests through a reverse proxy: the public URL, and the forwarded headers of trusted proxies.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use ipnet::IpNet;
use warp::reply::Response;

use super::origin;
use crate::rest::routes;
use nomad_config::{Config, RestConfig};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The parts of `rest.publicUrl`. Both are empty if that is.
#[derive(Clone, Copy)]
pub struct PublicUrl<'a> {
    pub origin: &'a str,
    /// Empty, or with a leading slash.
    pub path: &'a str,
}

impl<'a> PublicUrl<'a> {
    pub fn of(config: &'a RestConfig) -> Self {
        let url = &config.public_url;
        let path_start = url.match_indices('/').nth(2).map_or(url.len(), |(index, _)| index);
        let (origin, path) = url.split_at(path_start);
        Self { origin, path }
    }

    /// Returns whether a `Host` is the public one. A proxy may leave out its port.
    pub fn has_host(self, host: &HeaderValue) -> bool {
        let Some((_, authority)) = self.origin.split_once("://") else { return false };
        let name = authority
            .rsplit_once(':')
            .filter(|(_, port)| !port.ends_with(']'))
            .map_or(authority, |(name, _)| name);
        [authority, name].iter().any(|it| it.as_bytes().eq_ignore_ascii_case(host.as_bytes()))
    }

    /// Removes the public path, which only some proxies remove. A route's own path stays, even if it begins alike.
    pub fn strip_path<B>(self, request: &mut Request<B>) {
        let uri = request.uri();
        let rest = uri.path_and_query().and_then(|target| target.as_str().strip_prefix(self.path));
        let Some(rest) = rest.filter(|rest| !self.path.is_empty() && rest.starts_with('/')) else {
            return;
        };
        if routes::all().any(|route| route.match_path(uri.path()).is_some()) {
            return;
        }
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = rest.parse().ok();
        if let Ok(stripped) = Uri::from_parts(parts) {
            *request.uri_mut() = stripped;
        }
    }

    /// Adds the public path to a response's `Location`, which is a path of this node.
    pub fn extend_location(self, response: &mut Response) {
        let location =
            response.headers_mut().get_mut(header::LOCATION).filter(|_| !self.path.is_empty());
        if let Some(location) = location
            && let Ok(extended) =
                HeaderValue::from_bytes(&[self.path.as_bytes(), location.as_bytes()].concat())
        {
            *location = extended;
        }
    }
}

pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    pub fn of(config: &RestConfig) -> Self {
        let parse =
            |text: &String| text.parse().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.into()));
        Self(config.trusted_proxies.iter().filter_map(parse).collect())
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Applies the forwarded headers if `sender` is trusted, and returns the client's address if they have one.
    ///
    /// Without any trusted proxy, the scheme counts from everybody. It affects only the links in the sender's own response.
    pub fn apply(
        &self,
        headers: &mut HeaderMap,
        sender: IpAddr,
        config: &Config,
    ) -> Option<IpAddr> {
        if !self.contains(sender) {
            if !self.0.is_empty() {
                headers.remove(FORWARDED_PROTO);
            }
            return None;
        }
        let host = last_first(headers, &FORWARDED_HOST).next().map(HeaderValue::from_bytes);
        // A browser on a trusted machine lets a page with a rebound name send any forwarded header.
        if let Some(Ok(host)) = host
            && origin::check_host(headers, config).is_ok()
        {
            headers.insert(header::HOST, host);
        }
        // Each proxy appends the address of its sender. Whatever precedes the first untrusted one may be forged.
        let mut client = None;
        for address in last_first(headers, &FORWARDED_FOR).map_while(parse_address) {
            client = Some(address);
            if !self.contains(address) {
                break;
            }
        }
        client
    }
}

fn last_first<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter().rev();
    values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Some load balancers add the port.
fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(text).ok()?;
    text.parse().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_the_last_address_that_is_no_trusted_proxy() {
        let trusted_proxies = vec!["10.0.0.0/8".to_owned(), "::1".to_owned()];
        let proxies = TrustedProxies::of(&RestConfig { trusted_proxies, ..RestConfig::default() });
        for (sender, forwarded, client) in [
            ("10.0.0.1", &["192.0.2.1"][..], Some("192.0.2.1")),
            (
                "::ffff:10.0.0.1",
                &["forged, 192.0.2.9, 192.0.2.1:443 , 10.0.0.2"],
                Some("192.0.2.1"),
            ),
            ("::1", &["192.0.2.9", "2001:db8::1"], Some("2001:db8::1")),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], Some("10.0.0.3")),
            ("10.0.0.1", &["192.0.2.9, unknown"], None),
            ("10.0.0.1", &[], None),
            ("192.0.2.1", &["192.0.2.9"], None),
        ] {
            let mut headers = HeaderMap::from_iter(
                forwarded.iter().map(|it| (FORWARDED_FOR, it.parse().unwrap())),
            );
            let found = proxies.apply(&mut headers, sender.parse().unwrap(), &Config::default());
            assert_eq!(found, client.map(|it| it.parse().unwrap()), "{sender} {forwarded:?}");
        }
    }

    #[test]
    fn public_path_is_removed_unless_a_route_has_it() {
        for (path, target, expected) in [
            ("/geo", "/geo/nomad/v1/objects/a%2Fb?x=1", "/nomad/v1/objects/a%2Fb?x=1"),
            ("/geo", "https://a/geo/healthz", "https://a/healthz"),
            ("/geo", "/geography/healthz", "/geography/healthz"),
            ("/geo", "/healthz", "/healthz"),
            ("/nomad", "/nomad/nomad/v1/status", "/nomad/v1/status"),
            ("/nomad", "/nomad/v1/status", "/nomad/v1/status"),
        ] {
            let config =
                RestConfig { public_url: format!("https://a{path}"), ..RestConfig::default() };
            let mut request = Request::get(target).body(()).unwrap();
            PublicUrl::of(&config).strip_path(&mut request);
            assert_eq!(request.uri(), expected);
        }
    }
}
