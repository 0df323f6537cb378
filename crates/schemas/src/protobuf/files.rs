//! Compiles a Protobuf schema with its references.
//!
//! Invariant: no import is read from the disk.

use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FileDescriptorProto, MessageOptions,
};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::built_in;
use crate::source::SchemaSource;
use crate::{Result, unusable};

const ROOT: &str = "(schema)";
const IMPORTS_MAX: usize = 200;
/// The compiler stores the full name of each element, so a long one would multiply the schema's size.
const NAME_BYTES_MAX: usize = 512;

/// The text of each file, by name.
struct Files(HashMap<String, String>);

pub fn compile(source: SchemaSource) -> Result<FileDescriptor> {
    let mut files = HashMap::<_, _>::from_iter(source.references);
    files.insert(ROOT.to_owned(), source.text);
    let mut compiler = Compiler::with_file_resolver(Files(files));
    let pool = compiler
        .open_file(ROOT)
        .map_err(unusable)?
        .descriptor_pool();
    pool.get_file_by_name(ROOT)
        .ok_or_else(|| unusable("it has no file"))
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        // A missing import does no harm if it only defines options. Otherwise the error names the missing type.
        let text = self.0.get(name).cloned().or_else(|| built_in::file(name));
        let text = text.as_deref().unwrap_or_default();
        // Some clients register an encoded descriptor, and some registries return it as it is.
        let mut file = FileDescriptorProto::from(match BASE64_STANDARD.decode(text) {
            Ok(encoded) => File::decode_file_descriptor_proto(&encoded[..]).map_err(Error::new)?,
            Err(_) => File::from_source(name, text)?,
        });
        check(&file).map_err(Error::new)?;
        let is_text = file.source_code_info.take().is_some();
        file.name = Some(name.to_owned());
        file.options = None;
        file.service.clear();
        file.extension.clear();
        reduce(&mut file.message_type, &mut file.enum_type, is_text);
        Ok(file.into())
    }
}

fn check(file: &FileDescriptorProto) -> Result<(), String> {
    if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
        Err(format!("the syntax {:?} is not supported", file.syntax()))
    } else if file.dependency.len() > IMPORTS_MAX {
        Err(format!("it has more than {IMPORTS_MAX} imports"))
    } else if file.package().len() + longest_name(&file.message_type, &file.enum_type)
        > NAME_BYTES_MAX
        || file
            .dependency
            .iter()
            .any(|name| name.len() > NAME_BYTES_MAX)
    {
        Err(format!("a name has more than {NAME_BYTES_MAX} bytes"))
    } else {
        Ok(())
    }
}

fn longest_name(messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> usize {
    let of_message = |message: &DescriptorProto| {
        let fields = message
            .field
            .iter()
            .flat_map(|field| [field.name().len(), field.type_name().len()]);
        message.name().len()
            + fields.fold(
                longest_name(&message.nested_type, &message.enum_type),
                usize::max,
            )
    };
    messages
        .iter()
        .map(of_message)
        .chain(enums.iter().map(|one| one.name().len()))
        .fold(0, usize::max)
}

/// Removes options, which records do not need. Their definitions may be missing, and their depth has no limit.
fn reduce(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto], is_text: bool) {
    let is_map_entry = |message: &DescriptorProto| {
        message
            .options
            .as_ref()
            .is_some_and(MessageOptions::map_entry)
    };
    if is_text {
        // A record's message indexes count the messages of the text, without those that the parser adds for maps.
        messages.sort_by_key(is_map_entry);
    }
    for message in messages {
        let options = message
            .options
            .iter()
            .flat_map(|options| &options.uninterpreted_option);
        let is_declared_entry = options
            .flat_map(|option| &option.name)
            .any(|name| name.name_part == "map_entry");
        let map_entry = Some(is_declared_entry || is_map_entry(message));
        message.options = Some(MessageOptions {
            map_entry,
            ..Default::default()
        });
        message.extension.clear();
        message.extension_range.clear();
        message.reserved_range.clear();
        message
            .oneof_decl
            .iter_mut()
            .for_each(|oneof| oneof.options = None);
        message
            .field
            .iter_mut()
            .for_each(|field| (field.options, field.default_value) = (None, None));
        reduce(&mut message.nested_type, &mut message.enum_type, is_text);
    }
    for one in enums {
        one.reserved_range.clear();
        one.options = Some(EnumOptions {
            allow_alias: Some(true),
            ..Default::default()
        });
        one.value.iter_mut().for_each(|value| value.options = None);
    }
}
