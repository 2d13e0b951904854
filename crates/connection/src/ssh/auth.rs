//! Logging in: keys of ssh-agent and of files, password and keyboard-interactive, in the order of PreferredAuthentications.

use super::super::error::LinkError;
use super::super::keys::{
    SigningKey, is_security_key, needs_passphrase, public_half, read_certificate,
};
use super::super::rsa_signer::SignerFault;
use super::super::target::{KeyFile, SshAuthMethod, SshHop};
use super::{ConnectContext, SshHandler, address};
use russh::client::{AuthResult, Handle, KeyboardInteractiveAuthResponse};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Algorithm, Certificate, HashAlg, PrivateKeyWithHashAlg, PublicKey};
use russh::{MethodKind, MethodSet, Signer};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// How long ssh-agent may take: it may ask a person, or touch a token.
const AGENT_LIMIT: Duration = Duration::from_secs(60);

type UnixAgent = AgentClient<tokio::net::UnixStream>;

/// One log-in.
struct LogIn<'a> {
    handle: &'a mut Handle<SshHandler>,
    hop: &'a SshHop,
    around: &'a ConnectContext<'a>,
    /// What the server still accepts; None before it said.
    offered: Option<MethodSet>,
    tried: Vec<String>,
    notes: Vec<String>,
    rsa: Option<Option<HashAlg>>,
    /// The host key has changed, so no password is sent.
    is_untrusted: bool,
    /// The server has accepted something, and requires more.
    is_partial: bool,
    /// Why a key that was named for this host can't be used.
    key_error: Option<LinkError>,
}

/// Signs nothing. To be asked shows that the server would accept the key.
struct AcceptanceProbe;

impl Signer for AcceptanceProbe {
    type Error = SignerFault;

    async fn auth_sign(
        &mut self,
        _key: &AgentIdentity,
        _hash: Option<HashAlg>,
        _request: Vec<u8>,
    ) -> Result<Vec<u8>, SignerFault> {
        Err(SignerFault::NoSignature)
    }
}

pub(super) async fn log_in(
    handle: &mut Handle<SshHandler>,
    hop: &SshHop,
    untrusted: bool,
    around: &ConnectContext<'_>,
) -> Result<(), LinkError> {
    let mut log_in = LogIn {
        handle,
        hop,
        around,
        offered: None,
        tried: Vec::new(),
        notes: Vec::new(),
        rsa: None,
        is_untrusted: untrusted,
        is_partial: false,
        key_error: None,
    };
    // Asked with nothing in hand in the end, so that the error can say what would have helped.
    if log_in.try_methods().await? || log_in.ask_for_methods().await? {
        return Ok(());
    }
    if let Some(error) = log_in.key_error {
        return Err(error);
    }
    if untrusted && hop.auth.password.is_some() {
        log_in
            .notes
            .push("the password was not sent because the host key has changed".to_owned());
    }
    let offered = log_in
        .offered
        .iter()
        .flat_map(|set| set.iter())
        .map(String::from)
        .collect();
    Err(LinkError::AuthFailed {
        host: around.host.to_owned(),
        user: hop.user.clone(),
        tried: log_in.tried,
        offered,
        notes: log_in.notes.into(),
    })
}

impl LogIn<'_> {
    async fn try_methods(&mut self) -> Result<bool, LinkError> {
        let hop = self.hop;
        for (index, method) in hop.auth.methods.iter().enumerate() {
            self.is_partial = false;
            if self.try_method(*method).await? {
                return Ok(true);
            }
            if !self.is_partial {
                continue;
            }
            // The server may require an earlier method next (AuthenticationMethods password,publickey).
            for earlier in &hop.auth.methods[..index] {
                if self.try_method(*earlier).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn try_method(&mut self, method: SshAuthMethod) -> Result<bool, LinkError> {
        if method == SshAuthMethod::PublicKey {
            return self.by_keys().await;
        }
        let hop = self.hop;
        let Some(password) = hop.auth.password.as_ref().filter(|_| !self.is_untrusted) else {
            return Ok(false);
        };
        // No password goes to a server that takes none.
        if self.ask_for_methods().await? {
            return Ok(true);
        }

        let limit = self.around.settings.auth_timeout;
        let password = password.expose();
        let result = match method {
            SshAuthMethod::Password if self.is_method_offered(MethodKind::Password) => {
                self.tried.push("password".to_owned());
                timeout(
                    limit,
                    self.handle
                        .authenticate_password(&hop.user, password.clone()),
                )
                .await
            }
            SshAuthMethod::KeyboardInteractive
                if self.is_method_offered(MethodKind::KeyboardInteractive) =>
            {
                self.tried.push("keyboard-interactive".to_owned());
                timeout(limit, answer_prompts(self.handle, &hop.user, password)).await
            }
            _ => return Ok(false),
        };
        self.answer(result)
    }

    /// Learns the server's methods, unless it has named them. True: it requires none.
    async fn ask_for_methods(&mut self) -> Result<bool, LinkError> {
        if self.offered.is_some() {
            return Ok(false);
        }
        let attempt = self.handle.authenticate_none(&self.hop.user);
        let result = timeout(self.around.settings.auth_timeout, attempt).await;
        self.answer(result)
    }

    fn is_method_offered(&self, kind: MethodKind) -> bool {
        self.offered.as_ref().is_none_or(|set| set.contains(&kind))
    }

    fn closed_error(&self, error: &russh::Error) -> LinkError {
        LinkError::Unreachable {
            host: self.around.host.to_owned(),
            address: address(self.hop),
            reason: format!("the connection ended while logging in: {error}"),
        }
    }

    fn timeout_error(&self) -> LinkError {
        LinkError::Timeout {
            host: self.around.host.to_owned(),
            address: address(self.hop),
            limit: self.around.settings.auth_timeout,
        }
    }

    /// The server's answer to one attempt, which was waited for within the time limit. True: logged in.
    fn answer(
        &mut self,
        result: Result<Result<AuthResult, russh::Error>, Elapsed>,
    ) -> Result<bool, LinkError> {
        let result = result
            .map_err(|_| self.timeout_error())?
            .map_err(|error| self.closed_error(&error))?;
        Ok(self.note(result))
    }

    fn note(&mut self, result: AuthResult) -> bool {
        match result {
            AuthResult::Success => true,
            AuthResult::Failure {
                remaining_methods,
                partial_success,
            } => {
                if partial_success {
                    self.is_partial = true;
                    self.tried
                        .push("(accepted, but the host requires another method too)".to_owned());
                }
                // An empty answer is a connection that has ended.
                self.offered = Some(remaining_methods);
                false
            }
        }
    }

    /// Offers keys in ssh's order, since sshd counts every wrong one (MaxAuthTries 6): those of ssh-agent that are also files, its
    /// other keys, then files. Only the first file that somebody named comes before those other keys, if it needs no passphrase.
    async fn by_keys(&mut self) -> Result<bool, LinkError> {
        let files = self.usable_files();
        let mut agent = self.agent_identities().await;
        let halves: Vec<_> = files.iter().map(|file| public_half(&file.path)).collect();
        let is_file = |identity: &AgentIdentity| {
            let key = identity.public_key();
            halves
                .iter()
                .flatten()
                .any(|half| half.key_data() == key.key_data())
        };
        let (chosen, others): (Vec<_>, Vec<_>) = match &mut agent {
            Some((_, identities)) => std::mem::take(identities).into_iter().partition(is_file),
            None => Default::default(),
        };
        let in_agent: Vec<PublicKey> = chosen.iter().map(|i| i.public_key().into_owned()).collect();
        if let Some((client, _)) = &mut agent
            && self.by_agent(client, chosen).await?
        {
            return Ok(true);
        }

        let is_in_agent =
            |half: &PublicKey| in_agent.iter().any(|k| k.key_data() == half.key_data());
        let files: Vec<&KeyFile> = files
            .iter()
            .zip(&halves)
            .filter(|(file, half)| {
                // ssh-agent may have the key without the certificate.
                !half.as_ref().is_some_and(is_in_agent) || read_certificate(&file.path).is_some()
            })
            .map(|(file, _)| file)
            .collect();
        let mut files = files.into_iter().peekable();
        if let Some(first) = files.next_if(|file| !file.is_default && !needs_passphrase(&file.path))
            && self.by_file(first).await?
        {
            return Ok(true);
        }
        if let Some((client, _)) = &mut agent
            && !self.hop.auth.identities_only
            && self.by_agent(client, others).await?
        {
            return Ok(true);
        }
        for file in files {
            if self.by_file(file).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Files that exist; the others are noted if somebody wrote them down.
    fn usable_files(&self) -> Vec<KeyFile> {
        self.hop
            .auth
            .keys
            .iter()
            .filter(|file| file.required || file.path.exists())
            .cloned()
            .collect()
    }

    async fn by_file(&mut self, file: &KeyFile) -> Result<bool, LinkError> {
        if !self.is_method_offered(MethodKind::PublicKey) {
            return Ok(false);
        }
        let path = &file.path;
        if is_security_key(path) {
            self.leave_to_program(path, "a security key");
            return Ok(false);
        }
        let certificate = read_certificate(path);
        if needs_passphrase(path)
            && let Some(public) = public_half(path)
            && !self.would_accept(&public, certificate.as_ref()).await?
        {
            self.tried.push(format!("key {}", path.display()));
            return Ok(false);
        }

        let around = self.around;
        let key = match around
            .keys
            .load_in_thread(path, &around.settings.prompt)
            .await
        {
            Ok(key) => key,
            Err(fault) => {
                self.notes
                    .push(format!("{} wasn't used: {}", path.display(), fault.reason));
                if file.required {
                    self.key_error
                        .get_or_insert(fault.into_error(around.host, path));
                }
                return Ok(false);
            }
        };
        // The time that the crate `rsa` takes to sign tells the host something about the key.
        if key.key.algorithm().is_rsa() && key.rsa.is_none() {
            self.leave_to_program(path, "an RSA key of an unusual size");
            return Ok(false);
        }
        self.tried.push(format!("key {}", path.display()));
        if certificate.is_some() && self.sign_in(&key, certificate).await? {
            return Ok(true);
        }
        self.sign_in(&key, None).await
    }

    fn leave_to_program(&mut self, path: &Path, kind: &str) {
        self.around.keys.leave_to_program(path);
        let path = path.display();
        self.notes
            .push(format!("{path} is {kind}: add it to ssh-agent"));
    }

    /// Asks the server whether it would accept the certificate or the key, which needs no private key.
    async fn would_accept(
        &mut self,
        key: &PublicKey,
        certificate: Option<&Certificate>,
    ) -> Result<bool, LinkError> {
        let forms: Vec<_> = certificate.into_iter().map(Some).chain([None]).collect();
        for certificate in forms {
            match self
                .offer_key(key, certificate.cloned(), &mut AcceptanceProbe)
                .await?
            {
                Some(refusal) => self.note(refusal),
                None => return Ok(true),
            };
        }
        Ok(false)
    }

    /// Offers the certificate, or else the key. Returns `None` if the server asked for a signature, and `signer` made none.
    async fn offer_key(
        &mut self,
        key: &PublicKey,
        certificate: Option<Certificate>,
        signer: &mut impl Signer<Error = SignerFault>,
    ) -> Result<Option<AuthResult>, LinkError> {
        let hash = self.hash_for(&key.algorithm()).await?;
        let (user, handle) = (self.hop.user.clone(), &mut *self.handle);
        let attempt = async {
            match certificate {
                Some(certificate) => {
                    handle
                        .authenticate_certificate_with(user, certificate, hash, signer)
                        .await
                }
                None => {
                    handle
                        .authenticate_publickey_with(user, key.clone(), hash, signer)
                        .await
                }
            }
        };
        match timeout(self.around.settings.auth_timeout, attempt).await {
            Ok(Ok(result)) => Ok(Some(result)),
            Ok(Err(SignerFault::NoSignature)) => Ok(None),
            Ok(Err(SignerFault::ConnectionEnded)) => {
                Err(self.closed_error(&russh::Error::SendError))
            }
            Err(_) => Err(self.timeout_error()),
        }
    }

    /// Logs in with the certificate, or else with the key alone.
    async fn sign_in(
        &mut self,
        key: &SigningKey,
        certificate: Option<Certificate>,
    ) -> Result<bool, LinkError> {
        if let Some(mut signer) = key.rsa.clone() {
            let result = self
                .offer_key(key.key.public_key(), certificate, &mut signer)
                .await?;
            return Ok(result.is_some_and(|result| self.note(result)));
        }

        let hash = self.hash_for(&key.key.algorithm()).await?;
        let key = PrivateKeyWithHashAlg::new(Arc::clone(&key.key), hash);
        let (user, handle) = (&self.hop.user, &mut *self.handle);
        let limit = self.around.settings.auth_timeout;
        let result = match certificate {
            Some(certificate) => {
                timeout(
                    limit,
                    handle.authenticate_openssh_cert(user, key, certificate),
                )
                .await
            }
            // Without asking first whether the host would take the key: that saves a round trip.
            None => timeout(limit, handle.authenticate_publickey_direct(user, key)).await,
        };
        self.answer(result)
    }

    /// SHA-2 for RSA keys; the best that the server announces.
    async fn hash_for(&mut self, algorithm: &Algorithm) -> Result<Option<HashAlg>, LinkError> {
        if !matches!(algorithm, Algorithm::Rsa { .. }) {
            return Ok(None);
        }
        if self.rsa.is_none() {
            let best = self
                .handle
                .best_supported_rsa_hash()
                .await
                .map_err(|error| self.closed_error(&error))?;
            // Old servers announce nothing and may still know SHA-2; SHA-1 is never used.
            self.rsa = Some(best.flatten().or(Some(HashAlg::Sha256)));
        }
        Ok(self.rsa.flatten())
    }

    async fn agent_identities(&mut self) -> Option<(UnixAgent, Vec<AgentIdentity>)> {
        let socket = self.hop.auth.agent_socket.clone()?;
        let asking = async {
            let mut client = AgentClient::connect_uds(&socket).await?;
            let identities = client.request_identities().await?;
            Ok::<_, russh::keys::Error>((client, identities))
        };
        match timeout(AGENT_LIMIT, asking).await {
            Ok(Ok(found)) => Some(found),
            Ok(Err(error)) => {
                self.notes
                    .push(format!("ssh-agent at {}: {error}", socket.display()));
                None
            }
            Err(_) => {
                self.notes
                    .push(format!("ssh-agent at {} doesn't answer", socket.display()));
                None
            }
        }
    }

    async fn by_agent(
        &mut self,
        client: &mut UnixAgent,
        identities: Vec<AgentIdentity>,
    ) -> Result<bool, LinkError> {
        for identity in identities {
            if !self.is_method_offered(MethodKind::PublicKey) {
                return Ok(false);
            }
            let name = if identity.comment().is_empty() {
                identity
                    .public_key()
                    .fingerprint(HashAlg::Sha256)
                    .to_string()
            } else {
                identity.comment().to_owned()
            };
            self.tried.push(format!("ssh-agent key {name}"));
            let user = self.hop.user.clone();
            let hash = self.hash_for(&identity.public_key().algorithm()).await?;
            let attempt = async {
                match identity {
                    AgentIdentity::PublicKey { key, .. } => {
                        self.handle
                            .authenticate_publickey_with(user, key, hash, client)
                            .await
                    }
                    AgentIdentity::Certificate { certificate, .. } => {
                        self.handle
                            .authenticate_certificate_with(user, certificate, hash, client)
                            .await
                    }
                }
            };
            match timeout(AGENT_LIMIT, attempt).await {
                Ok(Ok(result)) => {
                    if self.note(result) {
                        return Ok(true);
                    }
                }
                Ok(Err(error)) => self
                    .notes
                    .push(format!("ssh-agent didn't sign with {name}: {error}")),
                Err(_) => return Err(self.timeout_error()),
            }
        }
        Ok(false)
    }
}

/// Gives the password once, to the first hidden question; a second one means that it was wrong.
async fn answer_prompts(
    handle: &mut Handle<SshHandler>,
    user: &str,
    password: &str,
) -> Result<AuthResult, russh::Error> {
    let mut response = handle
        .authenticate_keyboard_interactive_start(user, None::<String>)
        .await?;
    let mut given = false;
    loop {
        match response {
            KeyboardInteractiveAuthResponse::Success => return Ok(AuthResult::Success),
            KeyboardInteractiveAuthResponse::Failure {
                remaining_methods,
                partial_success,
            } => {
                return Ok(AuthResult::Failure {
                    remaining_methods,
                    partial_success,
                });
            }
            KeyboardInteractiveAuthResponse::InfoRequest { prompts, .. } => {
                let mut answers = Vec::with_capacity(prompts.len());
                for prompt in &prompts {
                    let answer = !prompt.echo && !given;
                    given |= answer;
                    answers.push(if answer {
                        password.to_owned()
                    } else {
                        String::new()
                    });
                }
                response = handle
                    .authenticate_keyboard_interactive_respond(answers)
                    .await?;
            }
        }
    }
}
