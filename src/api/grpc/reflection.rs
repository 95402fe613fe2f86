//! Server reflection, so that generic clients work without the proto files.
//!
//! v1 and v1alpha have the same wire format (a test checks this), so the v1 types serve both. An
//! unknown name yields an error response and leaves the stream open; tonic's own service would end
//! it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use futures::{Stream, StreamExt as _};
use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tonic::{Code, Request, Status, Streaming};
use tonic_reflection::pb::{
    v1::{
        self, ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse,
        ServerReflectionRequest, ServerReflectionResponse, ServiceResponse,
        server_reflection_request::MessageRequest,
        server_reflection_response::MessageResponse as Reply,
    },
    v1alpha,
};

use super::{
    Services,
    call::{GrpcCall, GrpcResult, MessageStream},
    status,
};
use crate::{
    backend::{Call, NodePhase},
    error::ApiError,
};
use nomad_proto::FILE_DESCRIPTOR_SET;

/// Maximum size of a reflection request, which holds only a name.
pub(super) const REQUEST_BYTES_MAX: usize = 64 << 10;

#[tonic::async_trait]
impl v1::server_reflection_server::ServerReflection for Services {
    type ServerReflectionInfoStream = MessageStream<ServerReflectionResponse>;

    async fn server_reflection_info(
        &self,
        request: Request<Streaming<ServerReflectionRequest>>,
    ) -> GrpcResult<Self::ServerReflectionInfoStream> {
        let (ctx, queries) = GrpcCall::take(request)?;
        let responses = self.response_stream(&ctx.call, queries);
        ctx.stream(Ok(responses))
    }
}

#[tonic::async_trait]
impl v1alpha::server_reflection_server::ServerReflection for Services {
    type ServerReflectionInfoStream = MessageStream<v1alpha::ServerReflectionResponse>;

    async fn server_reflection_info(
        &self,
        request: Request<Streaming<v1alpha::ServerReflectionRequest>>,
    ) -> GrpcResult<Self::ServerReflectionInfoStream> {
        let (ctx, queries) = GrpcCall::take(request)?;
        let queries = queries.map(|query| Ok(transcode(&query?)));
        let responses = self.response_stream(&ctx.call, queries);
        ctx.stream(Ok(responses.map(|response| Ok(transcode(&response?)))))
    }
}

impl Services {
    /// Responds to a stream of requests until the client ends it or the node drains.
    fn response_stream(
        &self,
        call: &Call,
        queries: impl Stream<Item = Result<ServerReflectionRequest, Status>> + Send + 'static,
    ) -> impl Stream<Item = Result<ServerReflectionResponse, ApiError>> + Send + 'static {
        let services = self.names.clone();
        let mut phase = call.backend().phase.clone();
        let drained = async move {
            // A closed channel counts as drained.
            let _ = phase.wait_for(|phase| *phase == NodePhase::Draining).await;
        };
        queries.take_until(drained).map(move |query| match query {
            Ok(query) => Ok(reflect(&FILES, &services, query)),
            Err(status) => Err(status::decode_error(&status)),
        })
    }
}

/// Converts a message between v1 and v1alpha. The wire formats are equal, so decoding cannot fail.
fn transcode<M: Message + Default>(message: &impl Message) -> M {
    M::decode(message.encode_to_vec().as_slice()).unwrap_or_default()
}

/// The proto files of all services, on either listener.
static FILES: LazyLock<DescriptorIndex> = LazyLock::new(|| {
    DescriptorIndex::of(&[
        FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        v1::FILE_DESCRIPTOR_SET,
        v1alpha::FILE_DESCRIPTOR_SET,
    ])
});

fn reflect(
    files: &DescriptorIndex,
    services: &[&str],
    request: ServerReflectionRequest,
) -> ServerReflectionResponse {
    let reply = match &request.message_request {
        Some(MessageRequest::FileByFilename(name)) => files.reply(Some(name), "file", name),
        Some(MessageRequest::FileContainingSymbol(name)) => {
            files.reply(files.by_symbol.get(name).map(String::as_str), "symbol", name)
        }
        Some(MessageRequest::FileContainingExtension(requested)) => {
            files.reply(None, "extension of", &requested.containing_type)
        }
        Some(MessageRequest::AllExtensionNumbersOfType(name))
            if files.by_symbol.contains_key(name) =>
        {
            Reply::AllExtensionNumbersResponse(ExtensionNumberResponse {
                base_type_name: name.clone(),
                extension_number: Vec::new(),
            })
        }
        Some(MessageRequest::AllExtensionNumbersOfType(name)) => files.reply(None, "type", name),
        Some(MessageRequest::ListServices(_)) => {
            let named = |name: &&str| ServiceResponse { name: (*name).to_owned() };
            Reply::ListServicesResponse(ListServiceResponse {
                service: services.iter().map(named).collect(),
            })
        }
        None => error(Code::InvalidArgument, "the request is empty; set its message_request"),
    };
    ServerReflectionResponse {
        valid_host: request.host.clone(),
        original_request: Some(request),
        message_response: Some(reply),
    }
}

fn error(code: Code, text: impl Into<String>) -> Reply {
    Reply::ErrorResponse(ErrorResponse { error_code: code.into(), error_message: text.into() })
}

/// Proto files, indexed by file name and by declared symbol.
struct DescriptorIndex {
    by_name: BTreeMap<String, DescriptorFile>,
    by_symbol: BTreeMap<String, String>,
}

struct DescriptorFile {
    encoded: Vec<u8>,
    imports: Vec<String>,
}

impl DescriptorIndex {
    #[expect(clippy::expect_used, reason = "the descriptors are constants, which a test reads")]
    fn of(sets: &[&[u8]]) -> Self {
        let mut files = Self { by_name: BTreeMap::new(), by_symbol: BTreeMap::new() };
        for set in sets {
            let set = FileDescriptorSet::decode(*set).expect("a generated descriptor is valid");
            set.file.into_iter().for_each(|file| files.add(&file));
        }
        files
    }

    fn add(&mut self, file: &FileDescriptorProto) {
        let name = file.name().to_owned();
        let mut symbols = BTreeSet::new();
        let inside = |scope: &str, name: &str| match scope {
            "" => name.to_owned(),
            scope => format!("{scope}.{name}"),
        };
        for message in &file.message_type {
            collect_symbols(&mut symbols, file.package(), message);
        }
        for kind in &file.enum_type {
            symbols.insert(inside(file.package(), kind.name()));
        }
        for service in &file.service {
            let service_name = inside(file.package(), service.name());
            for method in &service.method {
                symbols.insert(inside(&service_name, method.name()));
            }
            symbols.insert(service_name);
        }
        self.by_symbol.extend(symbols.into_iter().map(|symbol| (symbol, name.clone())));
        let file =
            DescriptorFile { encoded: file.encode_to_vec(), imports: file.dependency.clone() };
        self.by_name.insert(name, file);
    }

    /// Returns a file with its transitive imports, or a `NOT_FOUND` reply.
    fn reply(&self, name: Option<&str>, what: &str, requested: &str) -> Reply {
        let mut found = Vec::new();
        let mut wanted = Vec::from_iter(name);
        let mut seen = BTreeSet::new();
        while let Some(name) = wanted.pop() {
            if let Some(file) = self.by_name.get(name)
                && seen.insert(name)
            {
                found.push(file.encoded.clone());
                wanted.extend(file.imports.iter().map(String::as_str));
            }
        }
        if found.is_empty() {
            return error(Code::NotFound, format!("there is no {what} {requested:?} here"));
        }
        Reply::FileDescriptorResponse(FileDescriptorResponse { file_descriptor_proto: found })
    }
}

/// Adds the names of a message and of its nested types.
fn collect_symbols(symbols: &mut BTreeSet<String>, scope: &str, message: &DescriptorProto) {
    let name = format!("{scope}.{}", message.name());
    for kind in &message.enum_type {
        symbols.insert(format!("{name}.{}", kind.name()));
    }
    for nested in &message.nested_type {
        collect_symbols(symbols, &name, nested);
    }
    symbols.insert(name);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send_query(query: MessageRequest) -> Reply {
        let request = ServerReflectionRequest { host: "h".into(), message_request: Some(query) };
        let response = reflect(&FILES, &["a.B"], request.clone());
        assert_eq!((response.valid_host.as_str(), response.original_request), ("h", Some(request)));
        response.message_response.unwrap()
    }

    fn names(reply: Reply) -> Vec<String> {
        let Reply::FileDescriptorResponse(files) = reply else { panic!("{reply:?}") };
        let decode =
            |file: &Vec<u8>| FileDescriptorProto::decode(&file[..]).unwrap().name().to_owned();
        files.file_descriptor_proto.iter().map(decode).collect()
    }

    #[test]
    fn symbol_resolves_to_its_file_and_imports() {
        for symbol in [
            "grpc.groupstorage.GroupStorageService",
            "grpc.groupstorage.GroupStorageService.get",
            "grpc.groupstorage.GetObjectRequest",
            "grpc.groupstorage.HealthCheckResponse.ServingStatus",
        ] {
            let mut names = names(send_query(MessageRequest::FileContainingSymbol(symbol.into())));
            assert_eq!(names.remove(0), "GroupStorageService.proto");
            names.sort();
            let imports =
                ["GameObject.proto", "SpatialService.proto", "google/protobuf/empty.proto"];
            assert_eq!(names, imports, "{symbol}");
        }
        let nested = "grpc.superpeerservice.MultiMapPair.KeyPairEntry";
        assert_eq!(
            names(send_query(MessageRequest::FileContainingSymbol(nested.into())))[0],
            "SuperPeerService.proto"
        );
    }

    #[test]
    fn all_imported_files_are_indexed() {
        for (name, file) in &FILES.by_name {
            for import in &file.imports {
                assert!(FILES.by_name.contains_key(import), "{name} imports {import}");
            }
        }
    }

    #[test]
    fn unknown_name_returns_not_found_without_ending_stream() {
        for query in [
            MessageRequest::FileByFilename("x.proto".into()),
            MessageRequest::FileContainingSymbol("x.Y".into()),
            MessageRequest::AllExtensionNumbersOfType("x.Y".into()),
        ] {
            let Reply::ErrorResponse(error) = send_query(query) else { panic!("no error") };
            assert_eq!(error.error_code, Code::NotFound as i32);
            assert!(error.error_message.contains('x'), "{error:?}");
        }
        let known = "grpc.models.GameObjectGrpc";
        let Reply::AllExtensionNumbersResponse(none) =
            send_query(MessageRequest::AllExtensionNumbersOfType(known.into()))
        else {
            panic!("unexpected reply")
        };
        assert_eq!((none.base_type_name.as_str(), none.extension_number.len()), (known, 0));
    }

    #[test]
    fn v1_and_v1alpha_messages_have_same_shape() {
        let shapes = |set: &[u8]| {
            let file = FileDescriptorSet::decode(set).unwrap().file.remove(0);
            let shape = |message: &DescriptorProto| {
                let field = |f: &prost_types::FieldDescriptorProto| (f.number(), f.r#type() as i32);
                (message.name().to_owned(), Vec::from_iter(message.field.iter().map(field)))
            };
            BTreeMap::from_iter(file.message_type.iter().map(shape))
        };
        assert_eq!(shapes(v1::FILE_DESCRIPTOR_SET), shapes(v1alpha::FILE_DESCRIPTOR_SET));
    }
}
