//! The text of a schema, as the registry sends it.

/// A schema as a registry returns it.
#[derive(Debug, Clone)]
pub struct SchemaSource {
    /// The registry's `schemaType`.
    pub format: String,
    pub text: String,
    /// Name and text of each schema that it refers to, also indirectly.
    pub references: Vec<(String, String)>,
}

impl SchemaSource {
    pub fn size_bytes(&self) -> usize {
        let references = self
            .references
            .iter()
            .map(|(name, text)| name.len() + text.len());
        self.text.len() + references.sum::<usize>()
    }
}
