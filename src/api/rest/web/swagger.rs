//! The Swagger UI, which shows the OpenAPI document.

use std::{io::Read as _, sync::Arc};

use flate2::read::GzDecoder;
use http::{HeaderValue, StatusCode, header};
use utoipa_swagger_ui::Config;
use warp::reply::Response;

use crate::{
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::shorten,
        protocol::compression::accepts_gzip,
        request::{RestRequest, RestResult},
        response,
    },
};

/// Serves a file of the Swagger UI under `/swagger/`.
pub async fn swagger(request: &RestRequest) -> RestResult {
    serve(request, "../nomad/openapi.json")
}

/// Serves it under `/nomad/swagger-ui/`.
pub async fn swagger_under_nomad(request: &RestRequest) -> RestResult {
    serve(request, "../../nomad/openapi.json")
}

/// The document's URL is relative, since a proxy may add a path.
fn serve(request: &RestRequest, document_url: &'static str) -> RestResult {
    let config = Config::from(document_url).validator_url("none").deep_linking(true);
    let name = request.name()?;
    let found = utoipa_swagger_ui::serve(&name, Arc::new(config));
    let file = found.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    let file = file.ok_or_else(|| {
        let detail = format!("the Swagger UI has no file {:?}", shorten(&name));
        ApiError::new(ErrorCode::NotFound, detail)
    })?;
    let takes_gzip = accepts_gzip(request.headers());
    let mut response = match file.gzpipped && !takes_gzip {
        true => Response::new(unpack(&file.bytes)?.into()),
        false => Response::new(file.bytes.into_owned().into()),
    };
    let headers = response.headers_mut();
    if let Ok(kind) = HeaderValue::try_from(file.content_type) {
        headers.insert(header::CONTENT_TYPE, kind);
    }
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    if file.gzpipped && takes_gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

/// Decompresses an embedded file for a client that does not accept gzip.
fn unpack(packed: &[u8]) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    let read = GzDecoder::new(packed).read_to_end(&mut bytes);
    read.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(bytes)
}

/// Redirects to the Swagger UI.
pub async fn to_swagger(_: &RestRequest) -> RestResult {
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    let page = HeaderValue::from_static("/swagger/index.html");
    response.headers_mut().insert(header::LOCATION, page);
    Ok(response)
}
