//! The last cluster image on disk, so that a broker or gateway can start and serve while no controller responds. Also
//! the id and level of the cluster to which a broker's data belongs.
//!
//! Invariant: a file is replaced as a whole or not at all, and a torn or damaged file is never used
//! as an image.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use chronik_proto::{decode_image, encode_image};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::record_batch::crc32c;

use crate::legacy;

const IMAGE_FILE: &str = "cluster-image";
pub const CLUSTER_ID_FILE: &str = "cluster-id";
/// This file counts only together with the cluster id.
const FOUNDING_ID_FILE: &str = "founding-id";
/// Starts a second line in the cluster id's file. It is not UTF-8, so that releases before 0.2 refuse the folder.
const LEVEL_PREFIX: &[u8] = b"\xFFlevel ";
const MAGIC: &[u8; 8] = b"CHRIMG01";
/// Magic, CRC-32C of the body, length of the body.
const HEADER_SIZE: usize = 8 + 4 + 8;

/// Why the saved image cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ImageFileError {
    #[error("{} cannot be read", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is damaged: {why}", .path.display())]
    Damaged { path: PathBuf, why: String },
}

/// Loads the last saved image; `None` if none was ever saved.
pub fn load(folder: &Path) -> Result<Option<ClusterImage>, ImageFileError> {
    let path = folder.join(IMAGE_FILE);
    match fs::read(&path) {
        Ok(bytes) => match decode(&bytes) {
            Ok(image) => Ok(Some(image)),
            Err(why) => Err(ImageFileError::Damaged { path, why }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(ImageFileError::Io { path, source }),
    }
}

/// Replaces the saved image. Blocks on the disk.
pub fn save(folder: &Path, image: &ClusterImage) -> io::Result<()> {
    // A gateway's image has credentials, which allow guessing passwords.
    replace_private_file(folder, IMAGE_FILE, &encode(image))
}

pub(crate) fn size_bytes(folder: &Path) -> io::Result<u64> {
    Ok(fs::metadata(folder.join(IMAGE_FILE))?.len())
}

/// The cluster to which the data belongs; `None` if the broker has never received an image.
pub fn load_cluster_id(folder: &Path) -> io::Result<Option<String>> {
    load_id(&folder.join(CLUSTER_ID_FILE))
}

/// The founding id of that cluster; `None` if the broker joined it with a release before 0.2.
pub fn load_founding_id(folder: &Path) -> io::Result<Option<String>> {
    load_id(&folder.join(FOUNDING_ID_FILE))
}

/// The highest cluster level at which the data was used.
pub fn load_level(folder: &Path) -> io::Result<ClusterLevel> {
    let (_, level) = read_id_file(&folder.join(CLUSTER_ID_FILE))?;
    Ok(level)
}

/// Records the image's level, if it is higher. Blocks on the disk.
pub fn raise_level(folder: &Path, image: &ClusterImage) -> io::Result<()> {
    if image.level() <= load_level(folder)? {
        return Ok(());
    }
    save_cluster_id_and_level(folder, image)
}

fn save_cluster_id_and_level(folder: &Path, image: &ClusterImage) -> io::Result<()> {
    let (id, level) = (
        format!("{}\n", image.cluster_id),
        format!("{}\n", image.level()),
    );
    replace_file(
        folder,
        CLUSTER_ID_FILE,
        &[id.as_bytes(), LEVEL_PREFIX, level.as_bytes()].concat(),
    )
}

fn load_id(path: &Path) -> io::Result<Option<String>> {
    let (id, _) = read_id_file(path)?;
    Ok(Some(id).filter(|id| !id.is_empty()))
}

fn read_id_file(path: &Path) -> io::Result<(String, ClusterLevel)> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        // The file is replaced as a whole, and always has a line.
        Ok(bytes) if bytes.is_empty() => {
            return Err(io::Error::other(format!(
                "{} is damaged: it is empty",
                path.display()
            )));
        }
        read => read?,
    };
    let text = |bytes| {
        str::from_utf8(bytes)
            .map(str::trim)
            .map_err(io::Error::other)
    };
    let Some(at) = bytes
        .windows(LEVEL_PREFIX.len())
        .position(|part| part == LEVEL_PREFIX)
    else {
        return Ok((text(&bytes)?.to_owned(), legacy::UNRECORDED_LEVEL));
    };
    let level = text(&bytes[at + LEVEL_PREFIX.len()..])?
        .parse()
        .map_err(io::Error::other)?;
    Ok((text(&bytes[..at])?.to_owned(), ClusterLevel(level)))
}

/// Saves the ids and the level of the cluster to which the data belongs from now on. Blocks on the disk.
pub fn save_cluster(folder: &Path, image: &ClusterImage, founding_id: &str) -> io::Result<()> {
    replace_file(
        folder,
        FOUNDING_ID_FILE,
        format!("{founding_id}\n").as_bytes(),
    )?;
    save_cluster_id_and_level(folder, image)
}

fn encode(image: &ClusterImage) -> Vec<u8> {
    let body = encode_image(image);
    let mut bytes = Vec::with_capacity(HEADER_SIZE.saturating_add(body.len()));
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&crc32c(&body).to_be_bytes());
    bytes.extend_from_slice(&(body.len() as u64).to_be_bytes());
    bytes.extend_from_slice(&body);
    bytes
}

fn decode(bytes: &[u8]) -> Result<ClusterImage, String> {
    let Some((header, body)) = bytes.split_at_checked(HEADER_SIZE) else {
        return Err(format!("it has only {} bytes", bytes.len()));
    };
    if &header[..8] != MAGIC {
        return Err("it does not begin like an image".to_owned());
    }
    let expected_crc = header[8..12]
        .iter()
        .fold(0u32, |value, byte| value << 8 | u32::from(*byte));
    let length = header[12..]
        .iter()
        .fold(0u64, |value, byte| value << 8 | u64::from(*byte));
    if length != body.len() as u64 {
        return Err(format!(
            "it should have {length} bytes after its header, not {}",
            body.len()
        ));
    }
    if crc32c(body) != expected_crc {
        return Err("its checksum does not match".to_owned());
    }
    decode_image(body.to_vec().into()).map_err(|error| error.to_string())
}

/// Replaces a small file durably: a power cut leaves the old or the new one. Blocks on the disk.
pub fn replace_file(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    replace_with_mode(folder, name, bytes, 0o666)
}

/// Like `replace_file`, for a file that only its owner may read.
pub fn replace_private_file(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    replace_with_mode(folder, name, bytes, 0o600)
}

fn replace_with_mode(folder: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let temporary = folder.join(format!("{name}.new"));
    // A leftover would keep its mode. If it cannot be removed, the next call fails.
    let _ = fs::remove_file(&temporary);
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, folder.join(name))?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_types::cluster_image::Controller;
    use chronik_types::id::ControllerId;

    fn image() -> ClusterImage {
        let mut image = ClusterImage {
            cluster_id: "c".to_owned(),
            revision: 9,
            ..Default::default()
        };
        let controller = Controller {
            controller_id: ControllerId(1),
            rpc_address: "a:1".to_owned(),
            rest_address: "a:2".to_owned(),
        };
        image.controllers.insert(ControllerId(1), controller);
        image
    }

    #[test]
    fn what_was_saved_is_loaded() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(load(folder.path()).unwrap(), None);
        save(folder.path(), &image()).unwrap();
        assert_eq!(load(folder.path()).unwrap(), Some(image()));
        assert_eq!(load_cluster_id(folder.path()).unwrap(), None);
        fs::write(folder.path().join(CLUSTER_ID_FILE), "").unwrap();
        assert!(load_cluster_id(folder.path()).is_err());
        save_cluster(folder.path(), &image(), "f").unwrap();
        assert_eq!(load_founding_id(folder.path()).unwrap().unwrap(), "f");
        assert_eq!(
            load_cluster_id(folder.path()).unwrap(),
            Some("c".to_owned())
        );
    }

    #[test]
    fn the_image_is_private_whatever_an_earlier_release_left() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(IMAGE_FILE);
        for left in [&path, &path.with_extension("new")] {
            File::create(left)
                .unwrap()
                .set_permissions(fs::Permissions::from_mode(0o644))
                .unwrap();
        }
        save(folder.path(), &image()).unwrap();
        assert_eq!(
            fs::metadata(path).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }

    #[test]
    fn a_damaged_image_is_rejected() {
        let whole = encode(&image());
        assert_eq!(decode(&whole), Ok(image()));
        for length in 0..whole.len() {
            assert!(decode(&whole[..length]).is_err(), "torn at {length}");
        }
        for position in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[position] ^= 0x10;
            assert!(decode(&flipped).is_err(), "flipped at {position}");
        }
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(IMAGE_FILE), &whole[..20]).unwrap();
        assert!(matches!(
            load(folder.path()),
            Err(ImageFileError::Damaged { .. })
        ));
    }
}
