// Polls for the page's content. A stream would hold one of the browser's six connections to the sentinel in each tab,
// and nothing would end one that a NAT has dropped.
(() => {
  const INTERVAL_MS = 500;
  const HIDDEN_INTERVAL_MS = 2000;
  const LOST_AFTER_MS = 5000;
  const TIMEOUT_MS_MIN = 4000;
  const TIMEOUT_MS_MAX = 30000;
  const banner = document.getElementById("lost");
  let tag = null;
  let lastHeard = Date.now();
  // The start of the oldest unanswered request. Browsers delay the timers of a hidden tab, so the data's age proves nothing.
  let waitingSince = null;
  let cause = null;

  const showLive = () => {
    [lastHeard, waitingSince, cause] = [Date.now(), null, null];
    banner.hidden = true;
    document.body.classList.remove("is-lost");
    document.body.classList.add("is-live");
    document.title = document.getElementById("page").dataset.title;
  };

  const showLost = () => {
    const seconds = Math.round((Date.now() - lastHeard) / 1000);
    banner.textContent = `${cause ?? "No answer from this sentinel."} The data shown is ${seconds} s old.`;
    banner.hidden = false;
    document.body.classList.remove("is-live");
    document.body.classList.add("is-lost");
    document.title = "Not responding - Vedette";
    document.querySelector("h1").textContent = "The status is unknown";
    // The next answer has to restore the headline, even if the content is the same.
    tag = null;
  };

  // Returns false if asking again is useless.
  const load = async (timeoutMs) => {
    // A relative URL would inherit a login from the page's URL, and fetch refuses such URLs.
    const response = await fetch(`${location.origin}/page/content`, {
      headers: tag ? { "If-None-Match": tag } : {},
      cache: "no-store",
      signal: AbortSignal.timeout(timeoutMs),
    });
    if (response.status === 401) {
      cause = "The login is no longer valid. Reload the page.";
      return false;
    }
    if (response.ok) {
      document.dispatchEvent(new CustomEvent("content", { detail: await response.json() }));
      tag = response.headers.get("ETag");
      showLive();
    } else if (response.status !== 304) {
      cause = `Requests to this sentinel fail with HTTP status ${response.status}.`;
    } else if (tag) {
      showLive();
    }
    return true;
  };

  const poll = async (timeoutMs) => {
    const started = Date.now();
    waitingSince ??= started;
    if (!(await load(timeoutMs).catch(() => true))) return;
    // A large page on a slow link needs more time.
    const next = Math.min(Math.max(2 * (Date.now() - started), TIMEOUT_MS_MIN), TIMEOUT_MS_MAX);
    setTimeout(poll, document.hidden ? HIDDEN_INTERVAL_MS : INTERVAL_MS, next);
  };

  poll(TIMEOUT_MS_MIN);
  setInterval(() => {
    if (waitingSince !== null && Date.now() - waitingSince >= LOST_AFTER_MS) showLost();
  }, 1000);
})();
