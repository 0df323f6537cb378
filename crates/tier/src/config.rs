//! The settings that name a bucket. Brokers and controllers have the same ones. Credentials are not among them: they
//! come from the environment, a profile, or the identity of the pod or machine.

use std::path::PathBuf;

use chronik_service::config::ConfigError;
use chronik_service::settings;

settings! {
    /// The bucket of the tier.
    pub struct BucketConfig {
        /// `s3://BUCKET`, `gs://BUCKET` or `az://CONTAINER@ACCOUNT`, each with an optional `/PREFIX`, or
        /// `file:///FOLDER` for a folder that all services share. Without it, there is no tier.
        url: Option<String> = None;
        /// `http://HOST:PORT` or `https://HOST` of a server other than the public one of AWS, Google or Azure.
        endpoint: Option<String> = None;
        /// Region of an S3 bucket. Default: that of the environment or the profile, or `us-east-1` with an `endpoint`.
        region: Option<String> = None;
        /// Whether an S3 bucket's name is in the path instead of the host name. Default: only with an `endpoint`.
        path_style: Option<bool> = None;
        /// Server-side encryption of new S3 objects: `AES256`, `aws:kms` or `aws:kms:dsse`. Default: the bucket's.
        encryption: Option<String> = None;
        /// The key for `aws:kms` and `aws:kms:dsse`.
        kms_key_id: Option<String> = None;
        /// Upload records although a lifecycle rule will delete or archive them, even while they are still needed.
        allow_expiring_objects: bool = false;
        /// A request is repeated if it takes longer than this, plus a second for each megabyte. For a download, the
        /// time starts again whenever it makes progress.
        request_timeout_ms: u64 = 10_000, at_least 1;
        /// Objects that no manifest names are deleted once they are this old.
        orphan_age_ms: u64 = 24 * 60 * 60 * 1_000;
    }
}

/// What `url` names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketLocation {
    /// The prefix is empty, or ends with a slash.
    S3 {
        bucket: String,
        prefix: String,
    },
    Cloud(CloudBucket),
    Folder(PathBuf),
}

/// A bucket at Google, or a container at Azure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudBucket {
    pub platform: CloudPlatform,
    pub name: String,
    /// Empty, or ends with a slash.
    pub prefix: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloudPlatform {
    Google,
    /// Without an account, the environment names it.
    Azure {
        account: Option<String>,
    },
}

impl BucketConfig {
    /// Whether records travel to the bucket without TLS. Does not see an endpoint in an AWS profile.
    pub fn is_plaintext(&self) -> bool {
        self.is_plaintext_given_env(|name| std::env::var(name).ok())
    }

    /// Takes the endpoint in the SDK's order.
    fn is_plaintext_given_env(&self, variable: impl Fn(&str) -> Option<String>) -> bool {
        let is_ignored = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let inherited = variable("AWS_ENDPOINT_URL_S3")
            .or_else(|| variable("AWS_ENDPOINT_URL"))
            .filter(|_| !is_ignored);
        let endpoint = match self.location() {
            Ok(Some(BucketLocation::S3 { .. })) => self.endpoint.clone().or(inherited),
            Ok(Some(BucketLocation::Cloud(_))) => self.endpoint.clone(),
            _ => None,
        };
        endpoint.is_some_and(|url| url.to_ascii_lowercase().starts_with("http:"))
    }

    /// Checks the settings. Returns `None` if no bucket is configured.
    pub fn location(&self) -> Result<Option<BucketLocation>, ConfigError> {
        self.parse_location().map_err(ConfigError::Invalid)
    }

    fn parse_location(&self) -> Result<Option<BucketLocation>, String> {
        let is_http = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        if self.endpoint.as_deref().is_some_and(|url| !is_http(url)) {
            return Err("bucket.endpoint must start with http:// or https://".to_owned());
        }
        match (self.encryption.as_deref(), &self.kms_key_id) {
            (Some("aws:kms" | "aws:kms:dsse"), _) | (None | Some("AES256"), None) => {}
            (None | Some("AES256"), Some(_)) => {
                return Err("bucket.kms-key-id needs encryption = \"aws:kms\"".to_owned());
            }
            _ => return Err("bucket.encryption must be AES256, aws:kms or aws:kms:dsse".to_owned()),
        }
        let Some(url) = &self.url else {
            return Ok(None);
        };
        let location = parse_url(url).ok_or_else(|| {
            format!(
                "bucket.url is '{url}', but must be s3://BUCKET, gs://BUCKET or az://CONTAINER@ACCOUNT, \
                 each with an optional /PREFIX, or file:///FOLDER"
            )
        })?;
        let of_s3 = [
            ("region", self.region.is_some()),
            ("path-style", self.path_style.is_some()),
            ("encryption", self.encryption.is_some()),
        ];
        if matches!(location, BucketLocation::Cloud(_))
            && let Some((name, _)) = of_s3.into_iter().find(|(_, is_set)| *is_set)
        {
            return Err(format!(
                "bucket.{name} is only for s3://, but bucket.url is '{url}'"
            ));
        }
        Ok(Some(location))
    }
}

fn parse_url(url: &str) -> Option<BucketLocation> {
    let (scheme, rest) = url.trim().split_once("://")?;
    if scheme.eq_ignore_ascii_case("file") {
        return rest
            .starts_with('/')
            .then(|| BucketLocation::Folder(rest.into()));
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let (name, account) = match bucket.split_once('@') {
        Some((name, account)) => (name, Some(account)),
        None => (bucket, None),
    };
    let is_name = |name: &str, signs: &str| {
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    if !is_name(name, "-._") || account.is_some_and(|account| !is_name(account, "")) {
        return None;
    }
    let parts = prefix.split('/').filter(|part| !part.is_empty());
    let prefix: String = parts.map(|part| format!("{part}/")).collect();
    let (name, account) = (name.to_owned(), account.map(str::to_owned));
    let platform = match scheme.to_ascii_lowercase().as_str() {
        "s3" if account.is_none() => {
            return Some(BucketLocation::S3 {
                bucket: name,
                prefix,
            });
        }
        "gs" if account.is_none() => CloudPlatform::Google,
        "az" => CloudPlatform::Azure { account },
        _ => return None,
    };
    Some(BucketLocation::Cloud(CloudBucket {
        platform,
        name,
        prefix,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_without_tls_is_found_in_the_settings_and_the_environment() {
        let (plain, secure) = ("http://host", "https://host");
        let (any, of_s3) = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3");
        let ignore = ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true");
        for (url, endpoint, variables, expected) in [
            ("s3://b", None, vec![], false),
            (" S3://b", Some(plain), vec![], true),
            ("file:///b", Some(plain), vec![], false),
            ("gs://b", Some(plain), vec![], true),
            ("az://b", None, vec![(any, plain)], false),
            ("s3://b", None, vec![(any, plain)], true),
            ("s3://b", None, vec![(any, secure), (of_s3, plain)], true),
            ("s3://b", None, vec![(any, plain), (of_s3, secure)], false),
            ("s3://b", None, vec![(any, plain), ignore], false),
            ("s3://b", Some(secure), vec![(of_s3, plain)], false),
        ] {
            let config = BucketConfig {
                url: Some(url.to_owned()),
                endpoint: endpoint.map(str::to_owned),
                ..BucketConfig::default()
            };
            let found = config.is_plaintext_given_env(|name| {
                let variable = variables.iter().find(|one| one.0 == name)?;
                Some(variable.1.to_owned())
            });
            assert_eq!(found, expected, "{url} {endpoint:?} {variables:?}");
        }
    }

    #[test]
    fn a_setting_of_s3_is_refused_for_other_buckets() {
        let config = BucketConfig {
            url: Some("gs://b".to_owned()),
            encryption: Some("AES256".to_owned()),
            ..BucketConfig::default()
        };
        let error = config.location().unwrap_err().to_string();
        assert!(
            error.starts_with("bucket.encryption is only for s3://"),
            "{error}"
        );
    }

    #[test]
    fn urls_are_read_as_people_write_them() {
        let s3 = |prefix: &str| {
            Some(BucketLocation::S3 {
                bucket: "b-1".to_owned(),
                prefix: prefix.to_owned(),
            })
        };
        assert_eq!(parse_url("s3://b-1"), s3(""));
        assert_eq!(parse_url(" S3://b-1/ "), s3(""));
        assert_eq!(parse_url("s3://b-1//prod/eu/"), s3("prod/eu/"));
        assert_eq!(
            parse_url("file:///srv/my tier"),
            Some(BucketLocation::Folder("/srv/my tier".into()))
        );
        let cloud = |platform| {
            Some(BucketLocation::Cloud(CloudBucket {
                platform,
                name: "b-1".to_owned(),
                prefix: "eu/".to_owned(),
            }))
        };
        assert_eq!(parse_url("GS://b-1/eu"), cloud(CloudPlatform::Google));
        for (url, account) in [("az://b-1/eu", None), ("az://b-1@a1/eu/", Some("a1"))] {
            let account = account.map(str::to_owned);
            assert_eq!(parse_url(url), cloud(CloudPlatform::Azure { account }));
        }
        for wrong in [
            "gs://b@a",
            "az://b@",
            "az://b@a.example.org",
            "",
            "b-1",
            "s3://",
            "s3://host:9000/b",
            "https://b-1",
            "file://relative",
        ] {
            assert_eq!(parse_url(wrong), None, "{wrong}");
        }
    }
}
