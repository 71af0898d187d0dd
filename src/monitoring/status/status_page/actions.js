// The dialog of an action. The sentinel states the risk, checks the confirmation and words the outcome.
(() => {
  const CONFIRMATION_TIMEOUT_MS = 12000;
  // Longer than the sentinel waits for an outcome.
  const ACTION_TIMEOUT_MS = 45000;
  const ACTIONS = {
    switchover: { title: (group) => `Switch ${group} over`, go: "Switch over", fields: ["to"] },
    pause: { title: (group) => `Maintenance of ${group}`, go: "Begin maintenance", fields: ["for", "reason"] },
    resume: { title: (group) => `End the maintenance of ${group}`, go: "End maintenance", fields: [] },
    acknowledge: { title: (group) => `Acknowledge the failovers of ${group}`, go: "Acknowledge", fields: [] },
    "acknowledge-fleet": { title: () => "Resume automatic failovers", go: "Resume failovers", fields: [] },
  };
  const PARAMETERS = { to: "to", for: "seconds", reason: "reason" };
  const by = (id) => document.getElementById(id);
  const dialog = by("act");
  const isLoggedIn = document.querySelector('meta[name="vedette-user"]').content !== "";
  // Kept in this page's memory alone: a reload asks again.
  let login = null;
  // The action of the open dialog. An answer for an earlier one must not touch the dialog.
  let current = null;

  class Failure extends Error {
    constructor(message, status) {
      super(message);
      this.status = status;
    }
  }

  // Throws a Failure for the operator to read. `unanswered` says what became of the request if the sentinel does not.
  const request = async (path, options, unanswered) => {
    // A relative URL would inherit a login from the page's URL, and fetch refuses such URLs.
    const response = await fetch(location.origin + path, { cache: "no-store", ...options }).catch(() => {
      throw new Failure(`No answer from this sentinel. ${unanswered}`);
    });
    const body = await response.json().catch(() => null);
    if (response.ok && body) return body;
    const reason = body?.error ?? body?.text ?? `The request failed with HTTP status ${response.status}. ${unanswered}`;
    throw new Failure(reason, response.status);
  };

  const fetchConfirmation = ({ action, group, cancel }) => {
    const query = new URLSearchParams(group ? { action, group } : { action });
    const signal = AbortSignal.any([cancel.signal, AbortSignal.timeout(CONFIRMATION_TIMEOUT_MS)]);
    return request(`/page/confirmation?${query}`, { signal }, "Nothing was done.");
  };

  const send = ({ action, group, fields, state }, { token, time }, authorization) => {
    const values = fields.map((field) => [PARAMETERS[field], by(`act-${field}`).value]);
    const query = new URLSearchParams(values.filter(([, value]) => value));
    const place = group ? `groups/${encodeURIComponent(group)}` : "fleet";
    const headers = { "X-Vedette-Token": token, "X-Vedette-State": state, "X-Vedette-Time": time };
    if (authorization) headers.Authorization = authorization;
    // With a login of our own, the browser must not ask for another.
    const credentials = authorization ? "omit" : "same-origin";
    const options = { method: "POST", headers, credentials, signal: AbortSignal.timeout(ACTION_TIMEOUT_MS) };
    return request(`/api/v1/${place}/${action}?${query}`, options, "The action may have run: check the status before you retry.");
  };

  const typedLogin = () => {
    const bytes = new TextEncoder().encode(`${by("act-user").value}:${by("act-secret").value}`);
    return `Basic ${btoa(String.fromCharCode(...bytes))}`;
  };

  // `stage` is "waiting" for the sentinel, "ready" for the operator, "failed", or "sent", which cannot be cancelled.
  const showStage = (stage, message) => {
    by("act-said").textContent = message;
    by("act-said").classList.toggle("failed", stage === "failed");
    by("act-go").disabled = stage === "waiting" || stage === "sent";
    by("act-cancel").textContent = stage === "sent" ? "Close" : "Cancel";
    by("act-login").hidden = by("act-login").disabled = isLoggedIn || login !== null;
  };

  const showConfirmation = ({ text, warnings, replicas, state }) => {
    current.state = state;
    by("act-text").textContent = text;
    const paragraph = (textContent) => Object.assign(document.createElement("p"), { textContent });
    by("act-warnings").replaceChildren(...warnings.map(paragraph));
    const chosen = by("act-to").value;
    const options = replicas.map(([address, label]) => new Option(label, address, false, address === chosen));
    by("act-to").replaceChildren(new Option("the most suitable replica", ""), ...options);
  };

  // It stays until it is closed or replaced, because it may report a loss.
  const showOutcome = (text, hasFailed) => {
    by("said-text").textContent = text;
    by("said").classList.toggle("failed", hasFailed);
    by("said").hidden = false;
  };

  const assess = async (attempt, failure) => {
    showStage("waiting", failure ?? "Asking the sentinel\u2026");
    try {
      const { confirmation } = await fetchConfirmation(attempt);
      if (attempt !== current) return;
      showConfirmation(confirmation);
      showStage(failure ? "failed" : "ready", failure ?? "");
    } catch (error) {
      if (attempt === current) showStage("failed", failure ?? error.message);
    }
  };

  const confirm = async (attempt) => {
    const authorization = isLoggedIn ? null : (login ?? typedLogin());
    let isSent = false;
    showStage("waiting", "Asking the sentinel\u2026");
    try {
      // This shows that the sentinel answers while the operator can still cancel. Its token changes with a restart.
      const permit = await fetchConfirmation(attempt);
      if (attempt !== current || !dialog.open) return;
      isSent = true;
      showStage("sent", "Sent. Waiting for the outcome\u2026");
      const { outcome } = await send(attempt, permit, authorization);
      login = authorization;
      by("act-secret").value = "";
      if (attempt === current) dialog.close();
      showOutcome(outcome, false);
    } catch (error) {
      const isWrongLogin = error.status === 401 && isSent && authorization !== null;
      if (isWrongLogin) login = null;
      const message = isWrongLogin ? "The user name or the secret is wrong." : error.message;
      if (attempt !== current) {
        if (isSent) showOutcome(`${attempt.title}: ${message}`, true);
      } else if (error.status === 409 || error.status === 412) {
        await assess(attempt, message);
      } else {
        showStage("failed", message);
      }
    }
  };

  const abandon = () => {
    current?.cancel.abort();
    current = null;
  };

  document.addEventListener("click", (event) => {
    const button = event.target.closest("button[data-act]");
    if (!button) return;
    const { title, go, fields } = ACTIONS[button.dataset.act];
    const group = button.closest(".group")?.querySelector(".name").textContent;
    const action = button.dataset.act.replace("-fleet", "");
    abandon();
    current = { action, group, fields, title: title(group), cancel: new AbortController() };
    by("act-title").textContent = current.title;
    by("act-go").textContent = go;
    for (const field of Object.keys(PARAMETERS)) by(`act-${field}-row`).hidden = !fields.includes(field);
    by("act-reason").value = "";
    by("said").hidden = true;
    showConfirmation({ text: "", warnings: [], replicas: [], state: null });
    assess(current);
    dialog.showModal();
  });

  dialog.querySelector("form").addEventListener("submit", (event) => {
    event.preventDefault();
    // Nothing can be confirmed before its risk was shown.
    (current.state === null ? assess : confirm)(current);
  });

  // The event is queued, so another dialog may be open by then.
  dialog.addEventListener("close", () => dialog.open || abandon());
  by("act-cancel").addEventListener("click", () => dialog.close());
  by("said-close").addEventListener("click", () => {
    by("said").hidden = true;
  });
})();
