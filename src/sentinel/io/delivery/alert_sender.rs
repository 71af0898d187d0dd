//! Sends alerts: runs `monitoring::alerts::delivery` with a real clock, RNG and HTTP client.
//!
//! The sentinel loop must pass in, in this order:
//! 1. every `Action::Emit`, even if replayed or owned by another node: [`AlertSender::event`];
//! 2. every `Action::Webhook`: [`AlertSender::own`] or [`AlertSender::disown`].
//!
//! It must feed each [`Progress`] back as `Input::Webhook`, merge [`status`] into the snapshot's webhooks
//! with [`merge_status`], and pass on each `AlertUpdate` and each change of the paths. None of these calls blocks.
//!
//! Requests do not follow redirects and ignore proxy environment variables. The connect timeout is 5 s, the
//! total timeout is 10 s, and at most 4 KB of a response are read. Dropping the sender cancels requests in
//! flight; the next owner resends them.
//!
//! [`status`]: AlertSender::status

use super::connection_checks::ConnectionChecks;
use super::webhook_client::WebhookClient;
use crate::base::config::Secret;
use crate::base::config::webhook::{TEMPLATE_BYTES_MAX, WebhookConfig};
use crate::base::model::alert::AlertUpdate;
use crate::base::model::event::Event;
use crate::base::model::status::WebhookStatus;
use crate::base::model::webhook::{Progress, WebhookAssignment};
use crate::base::model::webhook_path::WebhookPath;
use crate::base::stdx::Rng;
use crate::base::stdx::time::Now;
use crate::io::disk::{text_file, variable};
use crate::io::secrets::secret_file;
use crate::monitoring::alerts::delivery::{Action, Answer, Delivery, Input};
use crate::monitoring::alerts::target::BadTarget;
use crate::monitoring::alerts::{Endpoint, Files, Target};
use slog::{Logger, info, warn};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

const CA_FILE_BYTES: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Target(#[from] BadTarget),
    #[error("webhook '{0}': {1} {2}: {3}")]
    File(String, &'static str, PathBuf, String),
}

/// Handle to the delivery task. Dropping it stops the task.
pub(crate) struct AlertSender {
    inputs: mpsc::UnboundedSender<Message>,
    status: watch::Receiver<Vec<WebhookStatus>>,
    paths: watch::Receiver<BTreeMap<String, WebhookPath>>,
    setups: BTreeMap<String, Setup>,
}

enum Message {
    Input(Input),
    AwaitFleet(String),
    CheckConnections,
    Update(Box<AlertUpdate>),
    Replace(Box<(Target, WebhookClient)>),
}

/// The contents of a webhook's files that are read again when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WebhookSecrets {
    pub url: Option<Secret>,
    pub signing: Option<Secret>,
    pub key: Option<Secret>,
    pub proxy: Option<Secret>,
    pub headers: BTreeMap<String, Secret>,
}

impl WebhookSecrets {
    /// `read` gets the name of the setting and its path.
    pub(crate) fn read<E>(
        webhook: &WebhookConfig,
        read: impl Fn(&'static str, &Path) -> Result<Secret, E>,
    ) -> Result<Self, E> {
        let optional = |key, path: &Option<PathBuf>| path.as_deref().map(|path| read(key, path)).transpose();
        let mut headers = BTreeMap::new();
        for (name, path) in &webhook.header_files {
            headers.insert(name.clone(), read("header-files", path)?);
        }
        Ok(WebhookSecrets {
            url: optional("url-file", &webhook.url_file)?,
            signing: optional("secret-file", &webhook.secret_file)?,
            key: optional("key-file", &webhook.key_file)?,
            proxy: optional("proxy-file", &webhook.proxy_file)?,
            headers,
        })
    }

    /// The files that `read` reads.
    pub(crate) fn paths(webhook: &WebhookConfig) -> impl Iterator<Item = PathBuf> {
        let single = [&webhook.url_file, &webhook.secret_file, &webhook.key_file, &webhook.proxy_file];
        single.into_iter().flatten().chain(webhook.header_files.values()).cloned()
    }

    fn warning(&self, target: &Target) -> Option<String> {
        let text = self.signing.as_ref().filter(|_| target.format.standard)?;
        let line = crate::monitoring::alerts::Secret::bare_base64_line(text.expose())?;
        Some(format!(
            "webhook '{}': secret-file, line {line}: the secret looks like base64 but has no whsec_ prefix, so it \
             signs as text, while Standard Webhooks libraries decode it; put whsec_ in front of it, or give the \
             receiver whsec_ and the base64 of this line",
            target.name
        ))
    }
}

/// The parts of a webhook that are read only at start-up.
struct Setup {
    config: WebhookConfig,
    template: Option<String>,
    /// The text of `ca-file`.
    ca_certificates: Option<String>,
}

impl Setup {
    /// Reads the template and the secrets. The caller loads the certificates of `ca-file`.
    fn read(webhook: &WebhookConfig) -> Result<(Setup, WebhookSecrets), StartError> {
        let secrets = WebhookSecrets::read(webhook, |key, path| {
            // `Secrets::read` and `vedette check` report an empty file.
            read(webhook, key, path, secret_file::FILE_BYTES_MAX)
                .map(|text| Secret::from_file_text(&text).unwrap_or_else(|| Secret::new(String::new())))
        })?;
        let template = webhook.template_file.as_deref();
        let template =
            template.map(|path| read(webhook, "template-file", path, TEMPLATE_BYTES_MAX)).transpose()?;
        Ok((Setup { config: webhook.clone(), template, ca_certificates: None }, secrets))
    }

    fn build(&self, secrets: &WebhookSecrets) -> Result<(Target, WebhookClient), BadTarget> {
        let text = |secret: &Secret| secret.expose().to_owned();
        let files = Files {
            url: secrets.url.as_ref().map(text),
            secret: secrets.signing.as_ref().map(text),
            key: secrets.key.as_ref().map(text),
            template: self.template.clone(),
            headers: secrets.headers.iter().map(|(name, value)| (name.clone(), text(value))).collect(),
        };
        let target = Target::new(&self.config, &files)?;
        let proxy = secrets.proxy.as_ref().map(|url| url.expose().trim()).or(self.config.proxy.as_deref());
        let proxy = proxy.map(|url| {
            let proxy = Endpoint::parse_proxy(url)?;
            // The HTTP client silently connects directly when it cannot parse a proxy's URL.
            let valid = reqwest::Url::parse(url).is_ok_and(|url| url.as_str().parse::<hyper::Uri>().is_ok());
            if valid { Ok(proxy) } else { Err("not a valid URL; percent-encode the user and the password") }
        });
        let proxy = proxy.transpose().map_err(|why| BadTarget::Proxy(target.name.clone(), why))?;
        let client = WebhookClient::new(&target, proxy, self.ca_certificates.clone());
        Ok((target, client))
    }
}

impl AlertSender {
    /// Must be called inside a tokio runtime. `clock` and `rng` are the daemon's clock and RNG.
    pub(crate) fn start(
        config: &[WebhookConfig],
        cluster: String,
        logger: Logger,
        clock: impl Fn() -> Now + Send + 'static,
        rng: Rng,
    ) -> Result<(AlertSender, mpsc::UnboundedReceiver<Progress>), StartError> {
        crate::io::net::tls::install_provider();
        let mut targets = Vec::new();
        let mut clients = BTreeMap::new();
        let mut setups = BTreeMap::new();
        for webhook in config {
            let (mut setup, secrets) = Setup::read(webhook)?;
            setup.ca_certificates = read_ca_certificates(webhook)?;
            let (target, client) = setup.build(&secrets)?;
            // Not fatal: a webhook that cannot deliver must not keep the sentinel from doing failovers.
            for warning in warnings_of(&secrets, &target, &client) {
                warn!(logger, "{}", warning);
            }
            clients.insert(target.name.clone(), Arc::new(client));
            setups.insert(target.name.clone(), setup);
            targets.push(target);
        }
        let (inputs, input_queue) = mpsc::unbounded_channel();
        let (progress, progress_queue) = mpsc::unbounded_channel();
        let (status_sender, status) = watch::channel(Vec::new());
        let (paths_sender, paths) = watch::channel(BTreeMap::new());
        let task = DeliveryTask {
            delivery: Delivery::new(cluster, targets, rng),
            clients,
            clock,
            logger,
            progress,
            status: status_sender,
            paths: paths_sender,
            checks: ConnectionChecks::default(),
            in_flight: JoinSet::new(),
            webhook_by_task: BTreeMap::new(),
        };
        tokio::spawn(task.run(input_queue));
        Ok((AlertSender { inputs, status, paths, setups }, progress_queue))
    }

    /// See [`Delivery::await_fleet`].
    pub(crate) fn await_fleet(&self, name: String) {
        self.send(Message::AwaitFleet(name));
    }

    /// From now on, connects to every receiver at intervals.
    pub(crate) fn check_connections(&self) {
        self.send(Message::CheckConnections);
    }

    /// [`Delivery::paths`], if they have changed since the last call.
    pub(crate) fn take_paths(&mut self) -> Option<BTreeMap<String, WebhookPath>> {
        self.paths.has_changed().unwrap_or(false).then(|| self.paths.borrow_and_update().clone())
    }

    /// Sets the cluster name. No event is sent until it is known.
    pub(crate) fn named(&self, cluster: &str) {
        self.send_input(Input::Named { cluster: cluster.to_owned() });
    }

    /// Queues a committed event. Events must arrive in ID order.
    pub(crate) fn event(&self, event: Event) {
        self.send_input(Input::Event(event));
    }

    /// Makes this node responsible for delivering to `webhook`.
    pub(crate) fn own(&self, webhook: &str, assignment: WebhookAssignment) {
        self.send_input(Input::Own { webhook: webhook.to_owned(), assignment });
    }

    /// Stops delivering to `webhook`, which another node now owns.
    pub(crate) fn disown(&self, webhook: &str) {
        self.send_input(Input::Disown { webhook: webhook.to_owned() });
    }

    /// Uses these secrets from the next request on, and returns a warning about them, if any. After an error
    /// the old ones stay in use.
    pub(crate) fn reload(
        &self,
        webhook: &str,
        secrets: &WebhookSecrets,
    ) -> Result<Option<String>, BadTarget> {
        let Some(setup) = self.setups.get(webhook) else { return Ok(None) };
        let (target, client) = setup.build(secrets)?;
        let warning = secrets.warning(&target);
        self.send(Message::Replace(Box::new((target, client))));
        Ok(warning)
    }

    pub(crate) fn update(&self, update: AlertUpdate) {
        self.send(Message::Update(Box::new(update)));
    }

    /// Watches the status of the webhooks that this node owns.
    pub(crate) fn status(&self) -> watch::Receiver<Vec<WebhookStatus>> {
        self.status.clone()
    }

    fn send_input(&self, input: Input) {
        self.send(Message::Input(input));
    }

    fn send(&self, message: Message) {
        // The task runs until this handle is dropped, so the send does not fail.
        let _ = self.inputs.send(message);
    }
}

/// Merges the owner's live webhook status into the replicated status. Dead letters always come from the
/// replicated status.
pub(crate) fn merge_status(known: &mut [WebhookStatus], ours: &[WebhookStatus]) {
    for ours in ours {
        if let Some(known) = known.iter_mut().find(|known| known.name == ours.name) {
            let committed = std::mem::take(known);
            // The delivery position and the abandoned events are committed together, so keep them consistent.
            let WebhookStatus { dead, given_up, delivered_up_to, .. } = committed;
            // The known count includes the failures of the other sentinels.
            let failures = committed.failures.max(ours.failures);
            *known = WebhookStatus { dead, given_up, delivered_up_to, failures, ..ours.clone() };
        }
    }
}

struct DeliveryTask<C> {
    delivery: Delivery,
    clients: BTreeMap<String, Arc<WebhookClient>>,
    clock: C,
    logger: Logger,
    progress: mpsc::UnboundedSender<Progress>,
    status: watch::Sender<Vec<WebhookStatus>>,
    paths: watch::Sender<BTreeMap<String, WebhookPath>>,
    checks: ConnectionChecks,
    in_flight: JoinSet<Answer>,
    /// The webhook name for each request in flight.
    webhook_by_task: BTreeMap<tokio::task::Id, String>,
}

impl<C: Fn() -> Now> DeliveryTask<C> {
    async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Message>) {
        let mut actions = Vec::new();
        loop {
            let wakeup = self.delivery.next_wakeup().map(|at| at - (self.clock)().mono);
            let sleep = async move {
                match wakeup {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            let input = tokio::select! {
                input = inputs.recv() => match input {
                    Some(message) => self.apply_message(message, &mut actions),
                    None => return,
                },
                Some(finished) = self.in_flight.join_next_with_id() => {
                    let (id, answer) = match finished {
                        Ok(finished) => finished,
                        Err(error) => (error.id(), Answer::Failed("the request was interrupted".to_owned())),
                    };
                    let Some(webhook) = self.webhook_by_task.remove(&id) else { continue };
                    Input::Answered { webhook, answer }
                },
                Some((webhook, error)) = self.checks.next() => {
                    self.delivery.note_connection(&webhook, error);
                    Input::Tick
                },
                () = sleep => Input::Tick,
            };
            self.delivery.handle((self.clock)(), input, &mut actions);
            for action in actions.drain(..) {
                self.execute(action);
            }
            self.status.send_replace(self.delivery.status());
            self.paths.send_replace(self.delivery.paths());
        }
    }

    /// A message that only changes state becomes a tick, which sends whatever is due because of it.
    fn apply_message(&mut self, message: Message, actions: &mut Vec<Action>) -> Input {
        match message {
            Message::Input(input) => return input,
            Message::AwaitFleet(name) => self.delivery.await_fleet((self.clock)().mono, name),
            Message::CheckConnections => {
                self.clients
                    .iter()
                    .for_each(|(name, client)| self.checks.start(name.clone(), client.clone()));
            }
            Message::Update(update) => self.delivery.update((self.clock)(), *update, actions),
            Message::Replace(replacement) => {
                let (target, client) = *replacement;
                let client = Arc::new(client);
                if self.checks.has_started() {
                    self.checks.start(target.name.clone(), client.clone());
                }
                self.clients.insert(target.name.clone(), client);
                self.delivery.replace_target((self.clock)(), target);
            }
        }
        Input::Tick
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Send { webhook, request } => {
                let Some(client) = self.clients.get(&webhook) else { return };
                let response = client.clone().post(request, (self.clock)().wall);
                let id = self.in_flight.spawn(response).id();
                self.webhook_by_task.insert(id, webhook);
            }
            Action::Progress(progress) => {
                if progress.dead.is_empty() && progress.lost == 0 && progress.disabled.is_none() {
                    info!(self.logger, "webhook delivered"; "webhook" => &progress.webhook, "up_to" => progress.up_to);
                }
                // The receiving loop lives as long as this task.
                let _ = self.progress.send(progress);
            }
            Action::Notice { webhook, text } => {
                warn!(self.logger, "webhook problem"; "webhook" => webhook, "what" => text);
            }
        }
    }
}

/// Validates a webhook as start-up would, but ignores missing or unreadable files.
pub(crate) fn check(webhook: &WebhookConfig) -> Result<(), StartError> {
    let tried = Setup::read(webhook).and_then(|(setup, secrets)| Ok(setup.build(&secrets).map(drop)?));
    match tried {
        Err(StartError::File(..)) => Ok(()),
        other => other.and_then(|()| match read_ca_certificates(webhook) {
            Err(StartError::File(_, _, path, _)) if variable::open(&path).is_err() => Ok(()),
            other => other.map(drop),
        }),
    }
}

/// Returns the warnings that start-up would log. Errors are left to [`check`].
pub(crate) fn warnings(webhook: &WebhookConfig) -> Vec<String> {
    let found = || {
        let (mut setup, secrets) = Setup::read(webhook).ok()?;
        setup.ca_certificates = read_ca_certificates(webhook).ok()?;
        let (target, client) = setup.build(&secrets).ok()?;
        Some(warnings_of(&secrets, &target, &client))
    };
    found().unwrap_or_default()
}

fn warnings_of(secrets: &WebhookSecrets, target: &Target, client: &WebhookClient) -> Vec<String> {
    let no_client = client.build().err().map(|why| format!("webhook '{}': {why}", target.name));
    secrets.warning(target).into_iter().chain(no_client).collect()
}

/// Loads the CA certificates of `ca-file`. `None` means that the system CAs are used.
fn read_ca_certificates(webhook: &WebhookConfig) -> Result<Option<String>, StartError> {
    let Some(path) = &webhook.ca_file else { return Ok(None) };
    let text = read(webhook, "ca-file", path, CA_FILE_BYTES)?;
    let refuse = |why: &str| StartError::File(webhook.name.clone(), "ca-file", path.clone(), why.to_owned());
    let certificates = reqwest::Certificate::from_pem_bundle(text.as_bytes())
        .map_err(|_| refuse("is not a valid PEM certificate"))?;
    if certificates.is_empty() { Err(refuse("contains no PEM certificate")) } else { Ok(Some(text)) }
}

fn read(
    webhook: &WebhookConfig,
    key: &'static str,
    path: &Path,
    max_bytes: usize,
) -> Result<String, StartError> {
    let refuse = |why: String| StartError::File(webhook.name.clone(), key, path.to_owned(), why);
    let bytes = variable::open(path)
        .and_then(|file| text_file::read_bytes(file, max_bytes))
        .map_err(|error| refuse(error.to_string()))?;
    String::from_utf8(bytes).map_err(|_| refuse("not valid UTF-8".to_owned()))
}

#[cfg(test)]
#[path = "alert_sender_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "alert_sender_tls_tests.rs"]
mod tls_tests;
