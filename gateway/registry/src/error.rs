//! Why the registry refuses a request, with the codes of Confluent's API.
//!
//! Applications look for Confluent's words in the common refusals, so those begin with them.

use chronik_schemas::{InvalidSchema, SchemaRef};

pub type Result<T, E = RegistryError> = std::result::Result<T, E>;

/// Subjects in it are at most `SUBJECT_BYTES_MAX` long.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("{0}")]
    BadRequest(String),
    #[error("ACLs do not give {user} the right {operation} on the topic '{topic}'")]
    Forbidden {
        user: String,
        operation: &'static str,
        topic: String,
    },
    #[error(
        "ACLs do not give the right DESCRIBE on any topic with a subject that has the schema {0}"
    )]
    ForbiddenSchema(SchemaRef),
    #[error("the registry has no such route")]
    NoRoute,
    #[error("this route does not take that method")]
    NoMethod,
    #[error("a quota is used up; try again in {0} ms")]
    OverQuota(i32),

    #[error("Subject '{0}' not found.")]
    NoSubject(String),
    #[error("Version {1} not found. The subject '{0}' has no such version.")]
    NoVersion(String, u32),
    #[error("Schema {0} not found")]
    NoSchema(SchemaRef),
    #[error("Schema not found in the subject '{0}'")]
    NotInSubject(String),
    #[error("Subject '{0}' was soft deleted. Set permanent=true to delete it for good.")]
    SubjectSoftDeleted(String),
    #[error("Subject '{0}' was not deleted first before being permanently deleted")]
    SubjectNotSoftDeleted(String),
    #[error(
        "Subject '{0}' Version {1} was soft deleted. Set permanent=true to delete it for good."
    )]
    VersionSoftDeleted(String, u32),
    #[error("Subject '{0}' Version {1} was not deleted first before being permanently deleted")]
    VersionNotSoftDeleted(String, u32),
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    NoConfig(String),
    #[error("Subject '{0}' does not have subject-level mode configured")]
    NoMode(String),

    #[error(
        "Schema being registered is incompatible with an earlier schema for subject \"{0}\", details: {reasons}",
        reasons = .1.join("; ")
    )]
    Incompatible(String, Vec<String>),
    #[error("nothing was deleted: the subject '{0}' has new versions, so look at them first")]
    NewVersions(String),
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error(
        "The specified version '{0:.100}' is not a valid version id. A version is a number from 1 to 2147483647, or \
         'latest'."
    )]
    InvalidVersion(String),
    #[error("{0}")]
    InvalidConfig(String),
    #[error("a mode is READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")]
    InvalidMode,
    #[error("the subject's name is invalid: {0}")]
    InvalidSubject(&'static str),
    #[error("{0}")]
    NotPermitted(String),
    #[error(
        "One or more references exist to the schema: the id {id} refers to version {version} of the subject \
         '{subject}'"
    )]
    Referenced {
        subject: String,
        version: u32,
        id: u32,
    },
    #[error("{0}")]
    TooLarge(String),

    #[error("the registry is unavailable: {0}")]
    Unavailable(String),
    #[error("the change may or may not have been made: {0}")]
    UnknownOutcome(String),
}

impl RegistryError {
    /// The `error_code` of the response. Its first three digits are the HTTP status.
    pub fn code(&self) -> u32 {
        match self {
            Self::BadRequest(_) => 400,
            Self::Forbidden { .. } | Self::ForbiddenSchema(_) => 40301,
            Self::NoRoute => 404,
            Self::NoMethod => 405,
            Self::OverQuota(_) => 429,
            Self::NoSubject(_) => 40401,
            Self::NoVersion(..) => 40402,
            Self::NoSchema(_) | Self::NotInSubject(_) => 40403,
            Self::SubjectSoftDeleted(_) => 40404,
            Self::SubjectNotSoftDeleted(_) => 40405,
            Self::VersionSoftDeleted(..) => 40406,
            Self::VersionNotSoftDeleted(..) => 40407,
            Self::NoConfig(_) => 40408,
            Self::NoMode(_) => 40409,
            Self::Incompatible(..) | Self::NewVersions(_) => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion(_) => 42202,
            Self::InvalidConfig(_) => 42203,
            Self::InvalidMode => 42204,
            Self::NotPermitted(_) => 42205,
            Self::Referenced { .. } => 42206,
            Self::InvalidSubject(_) => 42208,
            Self::TooLarge(_) => 42209,
            Self::Unavailable(_) => 50001,
            Self::UnknownOutcome(_) => 50002,
        }
    }

    pub fn status(&self) -> u16 {
        let code = self.code();
        (if code < 1000 { code } else { code / 100 }) as u16
    }

    /// Whether it says that something is absent, which only a state that is up to date can show.
    pub fn is_not_found(&self) -> bool {
        self.status() == 404
    }
}

impl From<InvalidSchema> for RegistryError {
    fn from(error: InvalidSchema) -> Self {
        match error {
            InvalidSchema::Malformed(cause) => Self::InvalidSchema(cause),
            InvalidSchema::TooLarge(..) => {
                Self::TooLarge(format!("the schema is too large: {error}"))
            }
        }
    }
}
