//! The instance secret, and the things derived from it: the root key, and the token and the TLS key with which nodes
//! authenticate to each other.

use std::path::Path;

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use consensus::env::{Env, random_bytes};
use host::{files::write_durably, tls::acceptor::Acceptor};
use node::data_dir::identity::is_recovered;
use peer::{DerivedTls, PeerTls, head::Token};
use sha2::{Digest, Sha256};
use text::file::BYTE_ORDER_MARK;
use uuid::Uuid;

use crate::config::{ConfigError, Environment};

/// The variable that holds the instance secret.
pub(crate) const VARIABLE: &str = "INSIDB_INSTANCE_SECRET";
/// The file in the data directory that holds a generated secret.
pub(crate) const SECRET_FILE: &str = "instance_secret";
/// The file in the data directory to which `insid dev` writes the root key.
pub(crate) const ROOT_KEY_FILE: &str = "root.key";

const SECRET_RANDOM_BYTES: usize = 32;

/// The instance secret. Its `Debug` output hides the text.
pub(crate) struct InstanceSecret {
    text: String,
    /// Whether the file began with a UTF-8 byte-order mark. Earlier versions treated the mark as part of the secret, so
    /// the key and token derived that way stay valid.
    is_marked: bool,
    /// The previous secret, during a rotation.
    previous: Option<Box<Self>>,
}

impl std::fmt::Debug for InstanceSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InstanceSecret(..)")
    }
}

impl InstanceSecret {
    /// Strips a byte-order mark and surrounding whitespace from `text`. `origin` names the file or variable in errors.
    ///
    /// # Errors
    /// When the secret is empty.
    pub(crate) fn new(text: &str, origin: &str) -> Result<Self, ConfigError> {
        let unmarked = text.strip_prefix(BYTE_ORDER_MARK);
        let text = unmarked.unwrap_or(text).trim();
        if text.is_empty() {
            return Err(ConfigError { origin: origin.to_owned(), message: "the instance secret is empty".to_owned() });
        }
        Ok(Self { text: text.to_owned(), is_marked: unmarked.is_some(), previous: None })
    }

    /// Reads the secret from the environment, which overrides any file.
    ///
    /// # Errors
    /// When it is empty.
    pub(crate) fn of_environment(environment: &Environment) -> Result<Option<Self>, ConfigError> {
        environment.get(VARIABLE).map(|text| Self::new(text, VARIABLE)).transpose()
    }

    /// Reads the secret from its file.
    ///
    /// # Errors
    /// When the file cannot be read, or is empty.
    pub(crate) fn read(path: &Path) -> Result<Self, ConfigError> {
        let origin = path.display().to_string();
        let unreadable = |error: text::file::Error| ConfigError {
            origin: origin.clone(),
            message: format!("the instance secret {error}"),
        };
        let bytes = text::file::read_bytes(path).map_err(unreadable)?;
        let secret = Self::new(&text::file::decode(&bytes).map_err(unreadable)?, &origin)?;
        Ok(Self { is_marked: bytes.starts_with(BYTE_ORDER_MARK.encode_utf8(&mut [0; 3]).as_bytes()), ..secret })
    }

    /// Reads the secret from its file in `dir`, or generates and saves one.
    ///
    /// # Errors
    /// When the directory cannot be read or written.
    pub(crate) fn read_or_make(dir: &Path, env: &dyn Env) -> anyhow::Result<Self> {
        let path = dir.join(SECRET_FILE);
        if path.exists() {
            return Ok(Self::read(&path)?);
        }
        let secret = Self::make(env);
        secret.write(dir)?;
        Ok(secret)
    }

    /// Adds the previous secret from the file at `path`, if there is one.
    ///
    /// # Errors
    /// As [`InstanceSecret::read`].
    pub(crate) fn with_previous(self, path: Option<&Path>) -> Result<Self, ConfigError> {
        Ok(Self { previous: path.map(Self::read).transpose()?.map(Box::new), ..self })
    }

    /// Generates a random secret.
    pub(crate) fn make(env: &dyn Env) -> Self {
        let random: [u8; SECRET_RANDOM_BYTES] = random_bytes(env);
        Self { text: URL_SAFE_NO_PAD.encode(random), is_marked: false, previous: None }
    }

    /// Writes the secret to its file in `dir`, which only this user can read.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        write_durably(dir, SECRET_FILE, self.text.as_bytes())
    }

    /// Whether it could be guessed. 16 random bytes are long enough in any encoding.
    pub(crate) fn is_short(&self) -> bool {
        self.text.len() < 22
    }

    /// The root key: base64 of the lower-case hex of SHA-256(secret), the convention of InsiDB deployments.
    pub(crate) fn root_key(&self) -> String {
        root_key(&self.text)
    }

    /// Every root key that is valid, [`InstanceSecret::root_key`] first.
    pub(crate) fn root_keys(&self) -> Vec<String> {
        let marked = self.is_marked.then(|| root_key(&self.marked()));
        let previous = self.previous.iter().flat_map(|previous| previous.root_keys());
        [self.root_key()].into_iter().chain(marked).chain(previous).collect()
    }

    /// The token with which the nodes authenticate to each other. It is derived with a different label than the root
    /// key, so neither reveals the other. Nodes accept each other whether or not their secret's file has a byte-order
    /// mark.
    ///
    /// A recovered cluster has the secret of the cluster that it was made from, which may still run. So its token is
    /// derived from its id too, and the nodes of the two clusters do not talk to each other.
    pub(crate) fn peer_token(&self, cluster_id: Option<Uuid>) -> Token {
        let own = self.own_token(cluster_id);
        match &self.previous {
            Some(previous) => previous.own_token(cluster_id).changing_to(own),
            None => own,
        }
    }

    /// The certificates for TLS between the nodes: those that the operator has `given`, or else derived ones.
    ///
    /// # Errors
    /// As [`DerivedTls::new`].
    pub(crate) fn peer_tls(&self, given: Option<Acceptor>) -> anyhow::Result<PeerTls> {
        let previous = self.previous.as_deref().map(Self::tls_seed);
        match given {
            Some(given) => Ok(PeerTls::Given(given)),
            None => DerivedTls::new(&self.tls_seed(), previous.as_ref()).map(PeerTls::Derived),
        }
    }

    /// The seed has a label of its own. It must not follow from the token, which releases up to 0.7.0 send in plain text.
    fn tls_seed(&self) -> [u8; 32] {
        Sha256::new_with_prefix(b"insidb peer tls v1\0").chain_update(self.text.as_bytes()).finalize().into()
    }

    fn own_token(&self, cluster_id: Option<Uuid>) -> Token {
        if let Some(id) = cluster_id.filter(is_recovered) {
            let digest = Sha256::new_with_prefix(b"insidb peer token v2\0").chain_update(id.as_bytes());
            return Token::new(&digest.chain_update(self.text.as_bytes()).finalize());
        }
        let (plain, marked) = (peer_token(&self.text), peer_token(&self.marked()));
        if self.is_marked { marked.or(plain) } else { plain.or(marked) }
    }

    /// The secret with a byte-order mark in front, as earlier versions read it.
    fn marked(&self) -> String {
        format!("{BYTE_ORDER_MARK}{}", self.text)
    }
}

fn root_key(secret: &str) -> String {
    let hex: String = Sha256::digest(secret.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
    STANDARD.encode(hex)
}

fn peer_token(secret: &str) -> Token {
    Token::new(&Sha256::new().chain_update(b"insidb peer token v1\0").chain_update(secret.as_bytes()).finalize())
}

#[cfg(test)]
mod tests {
    use node::data_dir::identity::recovered_cluster_id;
    use state::ids::NodeId;
    use tonic::metadata::MetadataMap;

    use super::*;
    use peer::head::{self, Head};

    fn secret(text: &str) -> InstanceSecret {
        InstanceSecret::new(text, "").unwrap()
    }

    #[test]
    fn the_root_key_follows_the_convention() {
        // printf %s my-secret | sha256sum | cut -c1-64 | tr -d '\n' | base64 -w0
        let expected = STANDARD.encode("186ef76e9d6a723ecb570d4d9c287487d001e5d35f7ed4a313350a407950318e");
        assert_eq!(secret("my-secret\n").root_keys(), [expected]);
        assert!(InstanceSecret::new(" \n", "").is_err());
    }

    #[test]
    fn nodes_take_each_other_however_the_secret_is_saved() {
        let tokens = ["my-secret", "\u{feff}my-secret\r\n"].map(|text| secret(text).peer_token(None));
        // Earlier versions derive their token from the secret including the mark.
        let earlier = peer_token("\u{feff}my-secret");
        assert_eq!(tokens[1].as_bytes(), earlier.as_bytes());
        for to in &tokens {
            assert!(tokens.iter().chain([&earlier]).all(|from| to.takes(from.as_bytes())));
            assert!(!to.takes(secret("another").peer_token(None).as_bytes()));
            assert!(!to.takes(b""));
        }
    }

    #[test]
    fn the_nodes_of_a_recovered_cluster_and_of_the_original_refuse_one_another() {
        let env = consensus::env::System::new();
        let secret = secret("my-secret");
        let takes = |from: Option<Uuid>, to: Option<Uuid>| {
            let mut metadata = MetadataMap::new();
            let head = Head { cluster_id: None, node: NodeId(1), route: None, process: None };
            head::write(&mut metadata, &secret.peer_token(from), &head);
            head::read(&metadata, &secret.peer_token(to), None).is_ok()
        };
        let founded = Some(uuid::Builder::from_random_bytes(random_bytes(&env)).into_uuid());
        let [recovered, another] = [(); 2].map(|()| Some(recovered_cluster_id(&env)));
        for (from, to, are_one) in [
            (None, founded, true),
            (recovered, recovered, true),
            (None, recovered, false),
            (recovered, founded, false),
            (recovered, another, false),
        ] {
            assert_eq!((takes(from, to), takes(to, from)), (are_one, are_one), "{from:?} {to:?}");
        }
    }
}
