//! Links of proxied pages and redirections: those that begin at the backend's root are made to begin at the proxy's path.

use std::io::Read;

use flate2::read::GzDecoder;
use futures::{StreamExt, stream};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;

use crate::respond;

/// A page that is longer, packed, unpacked or rewritten, passes as it is.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// The attributes of HTML that hold a URL.
const LINKING: &str =
    "action background cite classid codebase data formaction href icon longdesc manifest poster profile src usemap";
/// How text begins and ends in which nothing is a tag.
const VERBATIM: [(&str, &str); 5] = [
    ("<!--", "-->"),
    ("<script", "</script"),
    ("<style", "</style"),
    ("<textarea", "</textarea"),
    ("<title", "</title"),
];

#[derive(Debug)]
pub(super) struct Links {
    /// The path up to `proxy`.
    pub(super) prefix: String,
    /// The host that the backend was asked as.
    pub(super) host: String,
}

impl Links {
    pub(super) async fn rewrite(self, mut response: Response<Body>) -> Result<Response<Body>, Status> {
        if let Some(location) = response.headers_mut().get_mut(LOCATION) {
            *location = HeaderValue::from_bytes(&self.link(location.as_bytes())).map_err(respond::unreachable)?;
            return Ok(response);
        }
        let is_html =
            response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
        if !is_html || response.body().is_end_stream() || response.status() == StatusCode::PARTIAL_CONTENT {
            return Ok(response);
        }
        let (mut head, mut body) = response.into_parts();
        let mut sent = Vec::new();
        while let Some(frame) = body.frame().await {
            sent.extend_from_slice(&frame.map_err(respond::unreachable)?.into_data().unwrap_or_default());
            if sent.len() > PAGE_BYTES_MAX {
                let whole = stream::iter([Ok(Frame::data(sent.into()))]).chain(BodyStream::new(body));
                return Ok(Response::from_parts(head, Body::boxed(StreamBody::new(whole))));
            }
        }
        let rewritten = match head.headers.get(CONTENT_ENCODING) {
            None => self.page(&sent),
            Some(encoding) if encoding == "gzip" => unpacked(&sent).and_then(|page| self.page(&page)),
            Some(_) => None,
        };
        if rewritten.is_some() {
            head.headers.remove(CONTENT_ENCODING);
            head.headers.remove(CONTENT_LENGTH);
        }
        Ok(Response::from_parts(head, Body::full(rewritten.unwrap_or(sent))))
    }

    fn link(&self, link: &[u8]) -> Vec<u8> {
        let rest = link.strip_prefix(b"http:").or_else(|| link.strip_prefix(b"https:")).unwrap_or(link);
        let path = rest.strip_prefix(b"//").map_or(Some(link), |named| named.strip_prefix(self.host.as_bytes()));
        match path.filter(|path| path.starts_with(b"/")) {
            Some(path) if path.starts_with(self.prefix.as_bytes()) => path.to_vec(),
            Some(path) => [self.prefix.as_bytes(), path].concat(),
            None => link.to_vec(),
        }
    }

    /// All but the links stays byte for byte.
    fn page(&self, page: &[u8]) -> Option<Vec<u8>> {
        let mut text = Copying { rest: page, out: Vec::with_capacity(page.len()) };
        while !text.rest.is_empty() {
            text.copy_while(|byte| byte != b'<');
            let verbatim = VERBATIM.iter().find(|(begin, _)| text.is_at(begin));
            text.copy(1);
            if text.rest.first().is_some_and(u8::is_ascii_alphabetic) {
                self.attributes(&mut text);
            }
            while verbatim.is_some_and(|(_, end)| !text.rest.is_empty() && !text.is_at(end)) {
                text.copy(1);
            }
        }
        Some(text.out).filter(|out| out.len() <= PAGE_BYTES_MAX)
    }

    fn attributes(&self, text: &mut Copying<'_>) {
        let in_word = |byte: u8| !byte.is_ascii_whitespace() && byte != b'>';
        while text.rest.first().is_some_and(|byte| *byte != b'>') && text.out.len() <= PAGE_BYTES_MAX {
            let name = text.copy_while(|byte| in_word(byte) && byte != b'=');
            text.copy_while(|byte| byte.is_ascii_whitespace());
            if !text.is_at("=") {
                continue;
            }
            text.copy(1);
            text.copy_while(|byte| byte.is_ascii_whitespace());
            let quote = text.rest.first().copied().filter(|byte| matches!(byte, b'"' | b'\''));
            text.copy(quote.is_some().into());
            let value = text.copy_while(|byte| quote.map_or(in_word(byte), |quote| byte != quote));
            if LINKING.split(' ').any(|own| name.eq_ignore_ascii_case(own.as_bytes())) {
                text.out.truncate(text.out.len() - value.len());
                text.out.extend(self.link(value));
            }
            text.copy(quote.is_some().into());
        }
    }
}

fn unpacked(packed: &[u8]) -> Option<Vec<u8>> {
    let mut page = Vec::new();
    let length = GzDecoder::new(packed).take(PAGE_BYTES_MAX as u64 + 1).read_to_end(&mut page).ok()?;
    (length <= PAGE_BYTES_MAX).then_some(page)
}

struct Copying<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Copying<'a> {
    fn is_at(&self, word: &str) -> bool {
        self.rest.get(..word.len()).is_some_and(|next| next.eq_ignore_ascii_case(word.as_bytes()))
    }

    fn copy(&mut self, most: usize) -> &'a [u8] {
        let (copied, rest) = self.rest.split_at(most.min(self.rest.len()));
        self.out.extend_from_slice(copied);
        self.rest = rest;
        copied
    }

    fn copy_while(&mut self, goes_on: impl Fn(u8) -> bool) -> &'a [u8] {
        self.copy(self.rest.iter().take_while(|byte| goes_on(**byte)).count())
    }
}

#[cfg(test)]
mod tests {
    use flate2::read::GzEncoder;

    use super::*;

    fn links() -> Links {
        Links { prefix: "/p/proxy".to_owned(), host: "10.0.0.1:80".to_owned() }
    }

    #[test]
    fn only_links_from_the_backends_root_change() {
        // `@` stands where the prefix is put.
        for page in [
            r#"<a href="@/x">href="/y"</a>"#,
            "<IMG alt='a > b' hidden SRC = @/x.png><form action='@/'>",
            r#"<a href="x"><a href="//other/x"><a href="http://10.0.0.1:8080/x"><a href="/p/proxy/x" title="/x">"#,
            r#"<!-- <a href="/x"> --><script src="@/s.js">'<a href="/x">'</script><a href=@/x>"#,
            "1 < 2 <a = == href=\"@/cut",
            "<",
        ] {
            let rewritten = links().page(page.replace('@', "").as_bytes()).unwrap();
            assert_eq!(String::from_utf8(rewritten).unwrap(), page.replace('@', "/p/proxy"));
        }
        assert_eq!(links().link(b"http://10.0.0.1:80/x?y"), b"/p/proxy/x?y");
    }

    #[tokio::test]
    async fn packed_pages_are_rewritten_and_huge_ones_pass() {
        let mut packed = Vec::new();
        GzEncoder::new(&b"<a href=/x>"[..], flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        let huge = Body::slices([vec![0; PAGE_BYTES_MAX + 1].into(), vec![0].into()]);
        for (sent, got) in [(Body::full(packed), b"<a href=/p/proxy/x>".to_vec()), (huge, vec![0; PAGE_BYTES_MAX + 2])]
        {
            let page =
                Response::builder().header(CONTENT_TYPE, "text/html").header(CONTENT_ENCODING, "gzip").body(sent);
            let is_equal = links().rewrite(page.unwrap()).await.unwrap().collect().await.unwrap().to_bytes() == got;
            assert!(is_equal, "of {} bytes", got.len());
        }
    }
}
