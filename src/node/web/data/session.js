// ---------------------------------------------------------------------------------------------------- Session
//
// A session is a WebSocket that the node treats as any client's connection. It speaks RESP3.

/** The node takes frames of up to 1 MB. */
const FRAME_BYTES = 256 << 10;

/** The name and the password of the form "Log in". Without them, the login of the page counts. */
let login = null;
/** The database that the page shows. */
let database = 0;

/** An error reply, or a reason why there is no reply. */
class Refusal extends Error {}

/** Turns bytes into replies `{kind, value}`, however they are cut. `kind` is the first byte in RESP. */
class Replies {
  buffer = "";
  /** The length from which the buffer holds the next whole text. */
  needed = 0;
  /** The arrays and maps that lack elements, the innermost last. */
  open = [];

  *read(raw) {
    this.buffer += raw;
    let at = 0, end;
    while (this.buffer.length >= this.needed && (end = this.buffer.indexOf("\r\n", at)) >= 0) {
      const kind = this.buffer[at], line = this.buffer.slice(at + 1, end), length = Number(line);
      let reply = { kind, value: line }, next = end + 2;
      if (kind === "_" || ("$*".includes(kind) && length < 0)) reply = { kind: "_" };
      else if ("$=!".includes(kind)) {
        this.needed = next + length + 2;
        if (this.buffer.length < this.needed) break;
        // A verbatim text begins with its format: "txt:".
        reply.value = this.buffer.slice(kind === "=" ? next + 4 : next, next + length);
        next = this.needed;
      } else if ("*~>%".includes(kind)) reply = { kind, value: [], length: kind === "%" ? 2 * length : length };
      at = next;
      const whole = this.place(reply);
      if (whole) yield whole;
    }
    this.buffer = this.buffer.slice(at);
    this.needed = Math.max(0, this.needed - at);
  }

  /** Puts a reply into its array. Returns the outermost one if that is complete now. */
  place(reply) {
    if (reply.length > 0) return void this.open.push(reply);
    for (let parent; (parent = this.open.at(-1)); reply = this.open.pop()) {
      if (parent.value.push(reply) < parent.length) return null;
    }
    return reply;
  }
}

const pairsOf = all => Array.from({ length: all.length / 2 }, (_, at) => all.slice(2 * at, 2 * at + 2));

/** A reply as arrays, Maps, numbers and bytes. A double stays a text, so that it keeps its digits. */
function valueOf({ kind, value }, integerOf = Number) {
  const items = () => value.map(item => valueOf(item, integerOf));
  if ("-!".includes(kind)) throw new Refusal(escaped(value));
  if (kind === "%") return new Map(pairsOf(items()));
  return Array.isArray(value) ? items() : kind === ":" ? integerOf(value) : value ?? null;
}

/** One connection. It opens at its first command, and again after it was lost. No command is ever sent twice. */
class Session {
  /** The open connection, or the promise of one. */
  opened = null;
  socket = null;
  /** The commands that wait for their replies: `{words, resolve, reject}`. */
  waiting = [];
  /** Gets each reply with the words of its command, and each message without any. */
  onReply = () => {};
  onLost = () => {};
  /** The database that each new connection selects. */
  databaseToSelect = () => database;

  /** Sends a command and returns the value of its reply. Words are bytes or numbers. */
  async call(...words) {
    return valueOf(await this.reply(words));
  }

  /** Sends a command and returns its reply `{kind, value}`. */
  async reply(words) {
    await this.open();
    return this.ask(words);
  }

  /** The same for a fact that the page can do without: null after an error. */
  maybe(...words) {
    return this.call(...words).catch(() => null);
  }

  open() {
    return (this.opened ??= this.connect());
  }

  async connect() {
    const socket = this.socket = new WebSocket(`${location.origin.replace("http", "ws")}/socket`);
    const replies = new Replies(), selected = this.databaseToSelect();
    socket.binaryType = "arraybuffer";
    socket.onmessage = ({ data }) => {
      for (const reply of replies.read(rawOf(new Uint8Array(data)))) {
        const asked = reply.kind === ">" ? null : this.waiting.shift();
        if (this.isReady) this.onReply(reply, asked?.words);
        asked?.resolve(reply);
      }
    };
    socket.onclose = () => {
      if (this.isReady) this.onLost();
      this.close();
    };
    try {
      // The node itself begins each session with HELLO, and with the login of the page.
      let hello = await this.expect().catch(async () => { throw new Refusal(await whyRefused()); });
      if (login) hello = await this.ask(["HELLO", 3, "AUTH", ...login, "SETNAME", "live-page"]);
      valueOf(hello);
      if (selected) valueOf(await this.ask(["SELECT", selected]));
      this.isReady = true;
    } catch (error) {
      if (this.socket === socket) this.close();
      throw error;
    }
  }

  ask(words) {
    this.send(words);
    return this.expect(words);
  }

  expect(words) {
    return new Promise((resolve, reject) => this.waiting.push({ words, resolve, reject }));
  }

  send(words) {
    if (!this.socket) throw new Refusal("The connection is closed. The command was not sent.");
    const parts = words.map(String).map(word => `$${word.length}\r\n${word}\r\n`);
    const request = arrayOf(`*${words.length}\r\n${parts.join("")}`);
    for (let at = 0; at < request.length; at += FRAME_BYTES) this.socket.send(request.subarray(at, at + FRAME_BYTES));
  }

  close() {
    if (this.socket) Object.assign(this.socket, { onmessage: null, onclose: null }).close();
    Object.assign(this, { socket: null, opened: null, isReady: false });
    const lost = new Refusal("The connection has ended before the reply. The command may be done.");
    for (const { reject } of this.waiting.splice(0)) reject(lost);
  }
}

/** A browser hides the response to a failed handshake from the script. A plain request gets the same refusal. */
async function whyRefused() {
  const response = await fetch(`${location.origin}/socket`).catch(() => null);
  if (!response) return "This node does not answer. The page of any other member shows the same data.";
  return response.status === 400 ? "The WebSocket to this node did not open." : `No session: ${await response.text()}`;
}

/** The session of all views but the console. */
const session = new Session();

/**
 * Runs commands as a transaction, if the reply to `question` is still `expected`: an edit must not hit another
 * element than the one that was shown. It has a session of its own, so that no other command gets into it.
 */
function transact(key, question, expected, commands) {
  return transactIf(key, async own => await own.call(...question) === expected, commands);
}

/** Runs commands as a transaction, if `isUnchanged` holds. That function gets the session that watches the key. */
async function transactIf(key, isUnchanged, commands) {
  const own = new Session();
  try {
    // Other clients may change other elements of the key meanwhile.
    for (let attempt = 0; attempt < 5; attempt++) {
      await own.call("WATCH", key);
      if (!await isUnchanged(own)) throw new Refusal(CHANGED);
      await own.call("MULTI");
      for (const words of commands) await own.call(...words);
      if (await own.call("EXEC") !== null) return;
    }
    throw new Refusal("Other clients change this key all the time. Nothing was written.");
  } finally {
    own.close();
  }
}

const CHANGED = "Another client has changed this meanwhile. Nothing was written. Reload shows the new value.";

/** Sends a command that replies 0 or null if it has done nothing. That becomes an error with this text. */
async function mustDo(text, ...words) {
  if (!await session.call(...words)) throw new Refusal(text);
}

