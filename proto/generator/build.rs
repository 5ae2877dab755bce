//! Compiles `../pactum/v1/*.proto`. protox parses them in Rust, so that no `protoc` is needed, and the descriptor set
//! is kept for the reflection service.
//!
//! The two services with streams get a second server, which leaves the entries of a batch encoded: see `../src/batches.rs`.

use std::path::PathBuf;
use std::{env, fs};

use prost::Message as _;
use prost_types::{MethodDescriptorProto, ServiceDescriptorProto};
use tonic_build::manual::{Builder, Method, Service};

const FILES: [&str; 11] = [
    "pactum/v1/types.proto",
    "pactum/v1/transactions.proto",
    "pactum/v1/participants.proto",
    "pactum/v1/admin.proto",
    "pactum/v1/decisions.proto",
    "pactum/v1/evidence.proto",
    "pactum/v1/outages.proto",
    "pactum/v1/problems.proto",
    "pactum/v1/relays.proto",
    "pactum/v1/reports.proto",
    "pactum/v1/snapshots.proto",
];

/// The services whose streams carry batches.
const BATCHED: [&str; 2] = ["ParticipantsService", "TransactionsService"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo::rerun-if-changed=../{file}");
    }
    // The files import each other by their paths from there.
    env::set_current_dir("..")?;
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("pactum.v1.bin"), descriptors.encode_to_vec())?;
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let batched: Vec<Service> =
        services.filter(|service| BATCHED.contains(&service.name())).map(batched).collect();
    Builder::new().build_client(false).compile(&batched);
    tonic_prost_build::configure().compile_fds(descriptors)?;
    Ok(())
}

/// The same service, with encoded entries as the input of its streams.
fn batched(service: &ServiceDescriptorProto) -> Service {
    let builder = Service::builder().name(service.name()).package("pactum.v1");
    let builder =
        service.method.iter().fold(builder, |builder, method| builder.method(batched_method(method)));
    builder.build()
}

fn batched_method(method: &MethodDescriptorProto) -> Method {
    let is_stream = method.client_streaming() && method.server_streaming();
    let path = |name: &str| format!("crate::v1::{}", name.rsplit('.').next().unwrap_or(name));
    let input = if is_stream { "crate::batches::Entries".to_owned() } else { path(method.input_type()) };
    let builder = Method::builder()
        .name(snake_case(method.name()))
        .route_name(method.name())
        .input_type(input)
        .output_type(path(method.output_type()))
        .codec_path("::tonic_prost::ProstCodec");
    if is_stream { builder.client_streaming().server_streaming().build() } else { builder.build() }
}

/// `GetTransaction` as `get_transaction`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for (place, letter) in name.char_indices() {
        if letter.is_ascii_uppercase() && place > 0 {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
