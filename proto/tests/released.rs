//! Every field, enum value and rpc of a released version keeps its number, name and type.
//!
//! `released.txt` has one line for each. Programs of different versions talk to each other during
//! every upgrade, so a line is never changed or removed. At a release, add what is new to it:
//! `PACTUM_RELEASE=1 cargo test -p pactum-proto --test wire released`.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet, ServiceDescriptorProto,
};

const RELEASED: &str = include_str!("released.txt");

#[test]
fn what_was_released_is_still_in_the_messages() {
    let descriptors = FileDescriptorSet::decode(pactum_proto::FILE_DESCRIPTOR_SET).unwrap();
    let present = lines(&descriptors);
    let released: BTreeSet<String> = RELEASED.lines().map(str::to_owned).collect();
    let missing: Vec<&str> = released.difference(&present).map(String::as_str).collect();
    assert!(
        missing.is_empty(),
        "pactum/v1/*.proto breaks programs of a released version. These were changed or removed:\n{}",
        missing.join("\n")
    );
    if std::env::var_os("PACTUM_RELEASE").is_some() {
        let text = present.into_iter().collect::<Vec<_>>().join("\n") + "\n";
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released.txt"), text).unwrap();
    } else {
        assert!(released.len() > 300, "released.txt is not whole: {} lines", released.len());
    }
}

/// One line for each field, enum value and rpc of package `pactum.v1`.
fn lines(descriptors: &FileDescriptorSet) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for file in descriptors.file.iter().filter(|file| file.package() == "pactum.v1") {
        for message in &file.message_type {
            add_message(file.package(), message, &mut lines);
        }
        for one in &file.enum_type {
            add_enum(file.package(), one, &mut lines);
        }
        for service in &file.service {
            add_service(file.package(), service, &mut lines);
        }
    }
    lines
}

fn add_message(scope: &str, message: &DescriptorProto, lines: &mut BTreeSet<String>) {
    let name = format!("{scope}.{}", message.name());
    for field in &message.field {
        lines.insert(format!("{name}: {}", described(message, field)));
    }
    for nested in &message.nested_type {
        add_message(&name, nested, lines);
    }
    for nested in &message.enum_type {
        add_enum(&name, nested, lines);
    }
}

/// `repeated string names = 3`, with its oneof: moving a field into or out of one changes its meaning.
fn described(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let repeated = if field.label() == Label::Repeated { "repeated " } else { "" };
    let kind = match field.type_name() {
        "" => scalar(field.r#type()),
        name => name.trim_start_matches('.').to_owned(),
    };
    // In descriptors an `optional` field has a oneof of its own, which is not on the wire.
    let oneof = field.oneof_index.filter(|_| !field.proto3_optional()).map_or(String::new(), |index| {
        format!(" of oneof {}", message.oneof_decl[usize::try_from(index).unwrap()].name())
    });
    format!("{repeated}{kind} {} = {}{oneof}", field.name(), field.number())
}

/// `uint64` for `TYPE_UINT64`.
fn scalar(kind: Type) -> String {
    kind.as_str_name().trim_start_matches("TYPE_").to_lowercase()
}

fn add_enum(scope: &str, one: &EnumDescriptorProto, lines: &mut BTreeSet<String>) {
    for value in &one.value {
        lines.insert(format!("enum {scope}.{}: {} = {}", one.name(), value.name(), value.number()));
    }
}

fn add_service(scope: &str, service: &ServiceDescriptorProto, lines: &mut BTreeSet<String>) {
    let stream = |streams| if streams { "stream " } else { "" };
    for rpc in &service.method {
        lines.insert(format!(
            "service {scope}.{}: {}({}{}) returns ({}{})",
            service.name(),
            rpc.name(),
            stream(rpc.client_streaming()),
            rpc.input_type().trim_start_matches('.'),
            stream(rpc.server_streaming()),
            rpc.output_type().trim_start_matches('.'),
        ));
    }
}
