// ---------------------------------------------------------------------------------------------------- Views
//
// Which view is shown, for which user and database. No session opens before the user asks for a view of the data,
// and the page asks again by itself only while "Activity" can be seen.

const VIEWS = {
  keys: enterKeys, indexes: enterIndexes, memory: enterMemory, console: enterConsole, activity: enterActivity,
};
/** The name of the view of the data that is shown, or null. */
let view = null;

/**
 * What the URL says beside the view: `#/keys?db=1&filter=ann&type=hash&key=user:1`. It is in the fragment, so no
 * server or proxy logs the names of keys. `key` is bytes, or null: the empty name is a key, too.
 */
const route = { db: 0, filter: "", type: "", key: null };

// URLSearchParams takes only UTF-8, and a key may hold any bytes.
const percentEncoded = raw => raw.replace(/[^\w.~:*/@-]/g, byte => `%${hex(byte).toUpperCase()}`);
const percentDecoded = text => {
  return encode(text).replace(/%([0-9a-f]{2})/gi, (_, code) => String.fromCharCode(parseInt(code, 16)));
};

/** The fragment that leads to a view with the current route. */
function fragmentOf(name) {
  const { db, filter, type, key } = route;
  const ofKeys = { filter: encode(filter) || null, type: type || null, key };
  const parts = Object.entries({ db: name && db ? String(db) : null, ...name === "keys" && ofKeys });
  const query = parts.filter(([, raw]) => raw !== null).map(([part, raw]) => `${part}=${percentEncoded(raw)}`);
  return `#/${name}${query.length > 0 ? "?" : ""}${query.join("&")}`;
}

/** Takes view and route from the URL. A view keeps the parts that its URL does not have, for the way back. */
function readUrl() {
  const [path, query = ""] = location.hash.split(/\?(.*)/s);
  const parts = new Map(query.split("&").map(part => part.split(/=(.*)/s).map(percentDecoded)));
  view = Object.keys(VIEWS).find(name => path === `#/${name}`) ?? null;
  if (view) route.db = /^\d{1,9}$/.test(parts.get("db")) ? Number(parts.get("db")) : 0;
  // The chosen key belongs to its database.
  if (route.db !== database) route.key = null;
  if (view !== "keys") return;
  route.filter = decode(parts.get("filter") ?? "") ?? "";
  route.type = TYPE_FILTERS.has(parts.get("type")) ? parts.get("type") : "";
  route.key = parts.get("key") ?? null;
}

/** Records in the URL what the user has chosen. Successive edits of the search text are one step of Back. */
function setRoute(change, isTyping = false) {
  Object.assign(route, change);
  drawViewLinks();
  // The reply to a command may arrive after the user has left the view.
  if (!view) return;
  const url = fragmentOf(view), goesOnTyping = isTyping && history.state?.isTyping;
  if (goesOnTyping || url === location.hash) history.replaceState({ isTyping: goesOnTyping }, "", url);
  else history.pushState({ isTyping }, "", url);
}

function drawViewLinks() {
  for (const link of byId("views").children) {
    set(link, "href", fragmentOf(link.dataset.view));
    set(link, "aria-current", link.dataset.view === (view ?? "") && "page");
  }
}

function showView() {
  readUrl();
  drawViewLinks();
  for (const name of Object.keys(VIEWS)) byId(`${name}-view`).hidden = name !== view;
  byId("cluster-view").hidden = view !== null;
  byId("data-view").hidden = view === null;
  document.body.classList.toggle("shows-data", view !== null);
  clearTimeout(findKeys.timer);
  byId("filter").value = route.filter;
  byId("type-filter").value = route.type;
  // Nobody could see or stop that scan. It starts again with the view.
  if (view !== "keys" && search?.scan) forgetKeys();
  if (view) return attempt(route.db === database ? enterView : selectDatabase);
  session.close();
  layOut();
}

function selectDatabase() {
  byId("database").value = database = route.db;
  return beginAnew("The database has changed.");
}

async function enterView() {
  await session.open();
  const [user] = await Promise.all([session.maybe("ACL", "WHOAMI"), countDatabases(), VIEWS[view]?.()]);
  const name = user ?? login?.[0];
  write(byId("user"), name ? `User: ${label(name)}` : "Log in");
}

/** Fills the choice of databases, each with the number of its keys. */
async function countDatabases() {
  const [settings, info] = await Promise.all(
    [session.maybe("CONFIG", "GET", "databases"), session.maybe("INFO", "keyspace")],
  );
  // With several groups, INFO counts the keys of one of them.
  const hasCounts = info !== null && !(home.view?.groups?.length > 1);
  const keys = new Map([...(info ?? "").matchAll(/^db(\d+):keys=(\d+)/gm)].map(([, at, keys]) => [+at, +keys]));
  const choice = byId("database"), total = Number(settings?.get("databases") ?? 16);
  choice.length = Math.min(choice.length, total);
  for (let at = 0; at < total; at++) {
    const option = choice.options[at] ?? add(choice, "option", { value: at });
    write(option, `Database ${at}${hasCounts && keys.has(at) ? ` (${short(keys.get(at))})` : ""}`);
  }
  choice.value = database;
}

/** Forgets all that was read as another user, or from another database. */
function beginAnew(reason) {
  session.close();
  promptState.database = database;
  resetConsole(reason);
  forgetKeys();
  forgetSample();
  showNoKey();
  return enterView();
}

function askLogin() {
  openDialog("Log in", "Log in", fields => {
    const field = (title, attributes) => {
      return add(add(add(fields, "div", { class: "field" }), "label", {}, title), "input", attributes);
    };
    const name = field("User", { autocomplete: "username", placeholder: "default" });
    const password = field("Password", { type: "password", autocomplete: "current-password" });
    return async () => {
      // A wrong password leaves the former login in use.
      const former = login, trial = new Session();
      login = [encode(name.value || "default"), encode(password.value)];
      await trial.open().catch(error => {
        login = former;
        throw error;
      });
      trial.close();
      return () => beginAnew("The user has changed.");
    };
  });
}

let isPolling = false;

async function everySecond() {
  if (document.hidden || !view) return;
  for (const element of document.querySelectorAll("[data-deadline]")) showDeadline(element);
  // After an error the user decides when to try again. Under a dialog, the button that has opened it must stay.
  if (view !== "activity" || isPolling || !session.isReady || byId("dialog").open) return;
  isPolling = true;
  await loadActivity().catch(() => {});
  setTimeout(() => { isPolling = false; }, 900);
}

function startViews() {
  startDialog();
  startKeys();
  startIndexes();
  startMemory();
  startConsole();
  showNoKey();
  session.onLost = () => write(byId("trouble"), "The connection has ended. The next action opens another one.");
  byId("user").onclick = askLogin;
  byId("database").onchange = () => {
    setRoute({ db: Number(byId("database").value), key: null });
    attempt(selectDatabase);
  };
  // A click on the current view tries again.
  for (const link of byId("views").children) link.onclick = () => void (link.hash === location.hash && showView());
  addEventListener("keydown", event => {
    if (event.key !== "/" || view !== "keys" || event.target.closest("input, textarea, select, dialog")) return;
    event.preventDefault();
    byId("filter").focus();
  });
  addEventListener("hashchange", showView);
  setInterval(everySecond, 1000);
  showView();
}

startViews();
