//! PLAIN (RFC 4616). The password is checked against the user's SCRAM keys.

use chronik_security::credential::ScramMechanism;
use chronik_security::secret::Secret;
use chronik_types::cluster_image::ClusterImage;

use super::{Authenticator, Failure, Login, Step, check_authorization_id};

pub async fn log_in(
    shared: &Authenticator,
    image: &ClusterImage,
    message: &str,
) -> Result<Step, Failure> {
    let [id, name, password] = message.splitn(4, '\0').collect::<Vec<_>>()[..] else {
        return Err(Failure::new("a PLAIN message has three parts"));
    };
    if name.is_empty() || password.is_empty() {
        return Err(Failure::new("the username or the password is empty"));
    }
    check_authorization_id(id, name)?;
    let (credential, wrong) = shared.credential(image, name, &ScramMechanism::ALL);
    let password = Secret::new(password);
    let login = Login::with_password(name, credential.clone());
    if !shared.check(move || credential.accepts(&password)).await? {
        return Err(wrong);
    }
    Ok(Step::Done(login, Vec::new()))
}
