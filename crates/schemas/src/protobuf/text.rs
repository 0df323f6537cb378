//! Shows a Protobuf schema to people. Some clients register an encoded descriptor in place of its text.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax,
};

/// All messages that a record can have, each with the indexes that name it.
pub fn messages(file: &FileDescriptor) -> Vec<(MessageDescriptor, Vec<usize>)> {
    let mut found = Vec::new();
    for (index, message) in file.messages().enumerate() {
        collect(message, vec![index], &mut found);
    }
    found
}

fn collect(
    message: MessageDescriptor,
    indexes: Vec<usize>,
    found: &mut Vec<(MessageDescriptor, Vec<usize>)>,
) {
    if message.is_map_entry() {
        return;
    }
    found.push((message.clone(), indexes.clone()));
    for (index, nested) in message.child_messages().enumerate() {
        collect(nested, [indexes.clone(), vec![index]].concat(), found);
    }
}

/// `registered` if it is text. Otherwise the declarations of `file`, without options.
pub fn readable(registered: String, file: &FileDescriptor) -> String {
    if BASE64_STANDARD.decode(&registered).is_err() {
        return registered;
    }
    let version = if file.syntax() == Syntax::Proto3 {
        3
    } else {
        2
    };
    let mut lines = vec![format!("syntax = \"proto{version}\";")];
    if !file.package_name().is_empty() {
        lines.push(format!("package {};", file.package_name()));
    }
    lines.extend(
        file.dependencies()
            .map(|one| format!("import \"{}\";", one.name())),
    );
    let declarations = file.enums().map(|one| enumeration(&one));
    for declaration in declarations.chain(file.messages().map(|one| message(&one))) {
        lines.push(String::new());
        lines.extend(declaration);
    }
    lines.join("\n") + "\n"
}

fn message(of: &MessageDescriptor) -> Vec<String> {
    let mut lines = Vec::from_iter(of.child_enums().flat_map(|one| enumeration(&one)));
    let nested = of.child_messages().filter(|one| !one.is_map_entry());
    lines.extend(nested.flat_map(|one| message(&one)));
    for one in of.fields().filter(|one| {
        one.containing_oneof()
            .is_none_or(|oneof| oneof.is_synthetic())
    }) {
        let is_optional =
            one.containing_oneof().is_some() || of.parent_file().syntax() == Syntax::Proto2;
        let label = match one.cardinality() {
            Cardinality::Repeated if !one.is_map() => "repeated ",
            Cardinality::Required => "required ",
            Cardinality::Optional if is_optional => "optional ",
            _ => "",
        };
        lines.push(format!("{label}{}", field(&one)));
    }
    for oneof in of.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        lines.extend(block(
            "oneof",
            oneof.name(),
            oneof.fields().map(|one| field(&one)).collect(),
        ));
    }
    block("message", of.name(), lines)
}

fn enumeration(of: &EnumDescriptor) -> Vec<String> {
    let values = of
        .values()
        .map(|value| format!("{} = {};", value.name(), value.number()));
    block("enum", of.name(), values.collect())
}

fn field(of: &FieldDescriptor) -> String {
    let kind = match of.kind() {
        Kind::Message(pair) if of.is_map() => {
            let kinds = Vec::from_iter(pair.fields().map(|one| name_of(&one.kind())));
            format!("map<{}>", kinds.join(", "))
        }
        kind => name_of(&kind),
    };
    format!("{kind} {} = {};", of.name(), of.number())
}

fn name_of(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    }
}

fn block(keyword: &str, name: &str, inner: Vec<String>) -> Vec<String> {
    let mut lines = vec![format!("{keyword} {name} {{")];
    lines.extend(inner.iter().map(|line| format!("  {line}")));
    lines.push("}".to_owned());
    lines
}
