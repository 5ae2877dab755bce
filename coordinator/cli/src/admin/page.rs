//! Reads HTTP pages of the admin address, over the same connection as the gRPC calls.

use http::StatusCode;
use http_body_util::{BodyExt as _, Limited};
use tonic::transport::Channel;
use tower::{BoxError, Service as _, ServiceExt as _};

use super::token::Authorization;

/// The largest page that is accepted. The metrics of a busy coordinator are smaller.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Reads a page, whatever its status is.
pub(super) async fn get(
    mut channel: Channel,
    token: &Authorization,
    path: &str,
) -> Result<(StatusCode, String), BoxError> {
    let mut request = http::Request::get(path);
    if let Some(value) = token.header() {
        request = request.header(http::header::AUTHORIZATION, value);
    }
    let request = request.body(tonic::body::Body::empty())?;
    let ready = channel.ready().await?;
    let response = ready.call(request).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), PAGE_BYTES_MAX);
    let bytes = body.collect().await?.to_bytes();
    let text = String::from_utf8(bytes.into())?;
    Ok((status, text))
}
