//! Estimates the memory of a compiled file. Its library shows none of it, and keeps each declaration in several forms.

use prost_reflect::FileDescriptor;

use crate::heap_size::HeapSize;

const DECLARATION_BYTES: usize = 1536;
const ENUM_VALUE_BYTES: usize = 512;
const SOURCE_LOCATION_BYTES: usize = 384;
/// How often the library holds a full name, and how much it holds for each byte of a descriptor.
const FULL_NAME_COPIES: usize = 3;
const BYTES_PER_ENCODED_BYTE: usize = 8;

/// A file holds all that it imports.
impl HeapSize for FileDescriptor {
    fn heap_bytes(&self) -> usize {
        let declaration = |full_name: &str| DECLARATION_BYTES + FULL_NAME_COPIES * full_name.len();
        let (pool, mut bytes) = (self.parent_pool(), 0);
        for file in pool.files() {
            let source = file.file_descriptor_proto().source_code_info.as_ref();
            bytes += 2 * declaration(file.name())
                + BYTES_PER_ENCODED_BYTE * file.encode_to_vec().len()
                + SOURCE_LOCATION_BYTES * source.map_or(0, |source| source.location.len());
        }
        for message in pool.all_messages() {
            let member_count = message.fields().len() + message.oneofs().len();
            bytes += (2 + member_count) * declaration(message.full_name());
        }
        for enumeration in pool.all_enums() {
            let value_bytes = ENUM_VALUE_BYTES + FULL_NAME_COPIES * enumeration.full_name().len();
            bytes +=
                declaration(enumeration.full_name()) + enumeration.values().len() * value_bytes;
        }
        for service in pool.services() {
            bytes += (1 + service.methods().len()) * declaration(service.full_name());
        }
        let extensions = pool.all_extensions();
        bytes
            + extensions
                .map(|one| declaration(one.full_name()))
                .sum::<usize>()
    }
}
