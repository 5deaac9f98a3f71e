// ---------------------------------------------------------------------------------------------------- Parts
//
// Buttons, tables and the dialog, for all views of the data.

/** Runs an action of the user, and shows its error. */
async function attempt(action) {
  write(byId("trouble"), "");
  try {
    await action();
  } catch (error) {
    write(byId("trouble"), error.message);
    if (!(error instanceof Refusal)) throw error;
    if (/^(NOAUTH|WRONGPASS)/.test(error.message) && !byId("dialog").open) askLogin();
  }
}

function addButton(parent, text, action, attributes = {}) {
  const button = add(parent, "button", { type: "button", "data-name": text, ...attributes }, text);
  button.onclick = () => attempt(action);
  return button;
}

/** A table with these titles. Returns its body. A title that begins with "#" is that of a column of numbers. */
function addTable(parent, titles) {
  const table = add(parent, "table"), head = add(add(table, "thead"), "tr");
  for (const title of titles) {
    const cell = add(head, "th", { scope: "col", class: title[0] === "#" ? "figure" : "" }, title.replace("#", ""));
    if (!title) add(cell, "span", { class: "unseen" }, "Actions");
  }
  return add(table, "tbody");
}

/** A row of bytes and of numbers that are written out already. */
function addRow(body, cells) {
  const row = add(body, "tr"), titles = body.parentNode.tHead.rows[0].cells;
  for (const [at, cell] of cells.entries()) {
    if (titles[at].className) add(row, "td", { class: "figure" }, cell);
    else if (cell instanceof Node) add(row, "td").append(cell);
    else showBytes(add(row, "td", { class: "bytes" }), cell, { most: 240 });
    // A narrow screen has no space for columns, so each cell shows its own title there.
    row.lastChild.dataset.title = titles[at].textContent;
  }
  return row;
}

/** Replaces the content of an element. The focus stays on the control with the same name, or near it. */
function replace(element, content) {
  const focused = element.contains(document.activeElement) && document.activeElement;
  element.replaceChildren(content);
  if (!focused) return;
  const controls = [...element.querySelectorAll("[data-name]:enabled")];
  (controls.find(control => control.dataset.name === focused.dataset.name) ?? element).focus();
}

const counted = (amount, one, many = `${one}s`) => `${number(amount)} ${amount === 1 ? one : many}`;

/** The time of `performance.now()` at which a TTL in milliseconds ends. Null for the replies that mean no TTL. */
const expiryOf = ttl_ms => (ttl_ms !== null && ttl_ms >= 0 ? performance.now() + ttl_ms : null);

/** Lets an element count down to a deadline of `performance.now()`. */
function showDeadline(element, deadline = Number(element.dataset.deadline)) {
  element.dataset.deadline = deadline;
  const left = deadline - performance.now();
  write(element, left > 0 ? timeSpan(left) : "expired");
}

/**
 * A field for bytes. Returns a function that reads them. Bytes that the field would hide or change appear as
 * escapes, so that they come back as they were.
 */
function addBytesField(parent, { title, value = "", hasLines = false, isFixed = false }) {
  const box = add(parent, "div", { class: "field" });
  const attributes = { spellcheck: false, autocomplete: "off", autocapitalize: "off", "aria-label": title };
  const input = add(add(box, "label", {}, title), hasLines ? "textarea" : "input", attributes);
  const option = add(box, "label", { class: "option", title: "Write any byte as \\xff, and a backslash as \\\\" });
  const hasEscapes = add(option, "input", { type: "checkbox", "aria-label": `${title} with escapes` });
  option.append("Escapes");
  const read = isEscaped => (isEscaped ? unescaped(input.value) : encode(input.value));
  const fill = (raw, isWanted) => {
    const text = isWanted ? null : plainText(raw, hasLines);
    hasEscapes.checked = text === null;
    input.value = text ?? escaped(raw);
  };
  hasEscapes.onchange = () => fill(read(!hasEscapes.checked), hasEscapes.checked);
  fill(value, false);
  input.readOnly = option.hidden = isFixed;
  return () => read(hasEscapes.checked);
}

/**
 * Opens the dialog. `build` adds its fields and returns the action of its button. The dialog stays open after an
 * error, so that nothing typed is lost.
 */
function openDialog(title, verb, build) {
  const [dialog, fields, button] = ["dialog", "dialog-fields", "dialog-do"].map(byId);
  write(byId("dialog-title"), title);
  write(byId("dialog-error"), "");
  write(button, verb);
  // Without a verb, the dialog only shows something.
  button.hidden = !verb;
  write(byId("dialog-cancel"), verb ? "Cancel" : "Close");
  button.className = /^(Delete|Close)/.test(verb) ? "danger" : "primary";
  fields.replaceChildren();
  const action = build(fields);
  let isBusy = false;
  // The user may leave the dialog while its command is under way.
  const isOwn = () => dialog.open && dialog.firstElementChild.onsubmit === submit;
  const submit = dialog.firstElementChild.onsubmit = async event => {
    event.preventDefault();
    // A second Enter must not send the command again.
    if (isBusy) return;
    isBusy = true;
    try {
      const after = await action();
      if (isOwn()) dialog.close();
      if (after) attempt(after);
    } catch (error) {
      write(byId(isOwn() ? "dialog-error" : "trouble"), error.message);
    }
    isBusy = false;
  };
  dialog.showModal();
  // Without a field the focus is on Cancel: one Enter too many must not delete anything.
  (fields.querySelector(":is(input, textarea):read-write") ?? byId("dialog-cancel")).focus();
}

function confirmThen(question, verb, action) {
  openDialog(question, verb, () => action);
}

function startDialog() {
  const dialog = byId("dialog");
  byId("dialog-cancel").onclick = () => dialog.close();
  dialog.onkeydown = event => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) dialog.firstElementChild.requestSubmit();
  };
  // A password must not stay in the document.
  dialog.onclose = () => dialog.open || byId("dialog-fields").replaceChildren();
}

