// ---------------------------------------------------------------------------------------------------- Views
//
// Which view is shown, for which user and database. No session opens before the user asks for a view of the data,
// and the page asks again by itself only while "Activity" can be seen.

const VIEWS = { keys: enterKeys, console: enterConsole, activity: enterActivity };
/** The name of the view of the data that is shown, or null. */
let view = null;

function showView() {
  view = Object.keys(VIEWS).find(name => location.hash === `#/${name}`) ?? null;
  for (const link of byId("views").children) set(link, "aria-current", link.hash === `#/${view ?? ""}` && "page");
  for (const name of Object.keys(VIEWS)) byId(`${name}-view`).hidden = name !== view;
  byId("cluster-view").hidden = view !== null;
  byId("data-view").hidden = view === null;
  document.body.classList.toggle("shows-data", view !== null);
  if (view) return attempt(enterView);
  session.close();
  layOut();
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
}

/** Forgets all that was read as another user, or from another database. */
function beginAnew(reason) {
  session.close();
  resetConsole(reason);
  forgetKeys();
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
  startConsole();
  showNoKey();
  session.onLost = () => write(byId("trouble"), "The connection has ended. The next action opens another one.");
  byId("user").onclick = askLogin;
  byId("database").onchange = () => {
    database = Number(byId("database").value);
    attempt(() => beginAnew("The database has changed."));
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
