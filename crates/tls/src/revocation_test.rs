//! Revocation lists as `openssl ca` writes them: what they do to new connections and to open ones.

use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::testing::*;
use crate::*;

const DEADLINE: Duration = Duration::from_secs(60);
const CA: &str = "ca -config ca.cnf -cert ca.crt -keyfile ca.key";

/// Writes `ca.crl`, with only these certificates.
fn revoke(folder: &Folder, names: &[&str]) {
    let settings = "database=index\ncrlnumber=number\ndefault_md=sha256\ndefault_crl_days=1";
    folder.write(
        "ca.cnf",
        format!("[ca]\ndefault_ca=own\n[own]\n{settings}\n"),
    );
    folder.write("index", "");
    folder.write("number", "01\n");
    for name in names {
        folder.openssl(&format!("{CA} -revoke {name}.crt"));
    }
    folder.openssl(&format!("{CA} -gencrl -out ca.crl"));
}

fn load(
    folder: &Folder,
    name: &str,
    role: Option<ServiceRole>,
) -> Result<TlsContext, TlsFileError> {
    TlsContext::load(TlsSettings {
        client_auth: ClientAuth::Requested(folder.path("ca.crt")),
        crl_file: Some(folder.path("ca.crl")),
        role,
        ..folder.settings(&format!("{name}.crt"), &format!("{name}.key"))
    })
}

async fn assert_ends(stream: &mut MaybeTlsStream) {
    let read = timeout(DEADLINE, stream.read_u8()).await;
    assert_says(read.unwrap().unwrap_err(), "revoked");
}

#[tokio::test]
async fn a_revoked_client_loses_its_connection_and_a_bad_list_brings_none_back() {
    let folder = Folder::new();
    folder.issue(
        "server",
        CertificateUsage::Server,
        CertificateValidity::for_days(1),
    );
    revoke(&folder, &[]);
    let server = load(&folder, "server", None).unwrap();
    // The second one is in `client.crt`.
    let (other, stolen) = (folder.client(), folder.client());
    let mut kept = connected(&server, &other).await;
    let mut ended = connected(&server, &stolen).await;

    revoke(&folder, &["client"]);
    folder.openssl("crl -in ca.crl -outform DER -out ca.der");
    std::fs::rename(folder.path("ca.der"), folder.path("ca.crl")).unwrap();
    server.reload().unwrap();
    assert_ends(&mut ended[0]).await;
    assert_open(&mut kept).await;

    std::fs::remove_file(folder.path("ca.crl")).unwrap();
    assert_says(server.reload().unwrap_err(), "cannot read");
    let [accepted, _] = handshake(&server, &stolen, HOST).await;
    assert_says(accepted.unwrap_err(), "is revoked");
    assert_open(&mut connected(&server, &other).await).await;
}

#[tokio::test]
async fn a_service_leaves_a_revoked_server() {
    let (folder, role) = (Folder::new(), ServiceRole::Broker);
    revoke(&folder, &[]);
    let [caller, stolen] = ["caller", "stolen"].map(|name| {
        folder.issue(
            name,
            CertificateUsage::Service(role),
            CertificateValidity::for_days(1),
        );
        load(&folder, name, Some(role)).unwrap()
    });
    let call = async || {
        let (accepted, socket) = sockets().await;
        tokio::join!(stolen.accept(accepted), caller.connect(HOST, role, socket))
    };
    let (_accepted, open) = call().await;
    revoke(&folder, &["stolen"]);
    caller.reload().unwrap();
    assert_ends(&mut open.unwrap()).await;
    assert_says(call().await.1.unwrap_err(), "is revoked");
    let restarted = load(&folder, "stolen", Some(role));
    assert_says(restarted.unwrap_err(), "is revoked");
}

#[test]
fn a_list_that_cannot_be_used_is_an_error() {
    let (folder, namesake) = (Folder::new(), Folder::new());
    folder.issue(
        "server",
        CertificateUsage::Server,
        CertificateValidity::for_days(1),
    );
    assert_says(load(&folder, "server", None).unwrap_err(), "cannot read");
    revoke(&folder, &[]);
    revoke(&namesake, &[]);
    let list = folder.read("ca.crl");
    for (content, cause) in [
        (String::new(), "is empty"),
        (folder.read("ca.crt"), "no revocation list"),
        (list[..100].to_owned(), "cut off"),
        (list.repeat(2), "keep only the newest"),
        (namesake.read("ca.crl"), "is not signed"),
    ] {
        folder.write("ca.crl", content);
        assert_says(load(&folder, "server", None).unwrap_err(), cause);
    }
}

#[test]
fn the_list_of_another_ca_is_accepted_only_beside_those_of_all_trusted_cas() {
    let (folder, other) = (Folder::new(), Folder::new());
    let validity = CertificateValidity::for_days(1);
    folder.issue("server", CertificateUsage::Server, validity);
    let stranger = CertificateAuthority::create("Other CA", validity).unwrap();
    other.write("ca.crt", stranger.cert_pem());
    other.write("ca.key", stranger.key_pem());
    let [own_list, other_list] = [&folder, &other].map(|one| {
        revoke(one, &[]);
        one.read("ca.crl")
    });

    folder.write("ca.crl", &other_list);
    let error = load(&folder, "server", None).unwrap_err();
    assert_says(
        error,
        "is of 'CN=Other CA', which is not in the CA file, and the trusted CA 'CN=Test CA' has no list",
    );
    folder.write("ca.crl", [&*other_list, &*own_list].concat());
    load(&folder, "server", None).unwrap();

    // While the CA is being changed, the new one needs no list.
    folder.write("ca.crl", own_list);
    folder.write("ca.crt", folder.read("ca.crt") + stranger.cert_pem());
    load(&folder, "server", None).unwrap();
}
