// ---------------------------------------------------------------------------------------------------- Bytes
//
// Keys and values are bytes, and need not be text. Here they are strings with one letter for each byte (`raw`),
// because strings can be compared, cut and used in a Map. Only `encode` and `decode` turn them into text and back.

const encoder = new TextEncoder();
// Without `ignoreBOM` the decoder would drop a byte order mark, and an edit would lose it.
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function rawOf(array) {
  let raw = "";
  // A call takes a limited number of arguments.
  for (let at = 0; at < array.length; at += 8192) raw += String.fromCharCode.apply(null, array.subarray(at, at + 8192));
  return raw;
}

function arrayOf(raw) {
  const array = new Uint8Array(raw.length);
  for (let at = 0; at < raw.length; at++) array[at] = raw.charCodeAt(at);
  return array;
}

const encode = text => rawOf(encoder.encode(text));

/** The text of these bytes, or null if they are no UTF-8. */
function decode(raw) {
  try { return decoder.decode(arrayOf(raw)); } catch { return null; }
}

/** Letters that cannot be seen, that turn the text around them, or that a text field changes (`\r`). */
const UNSEEN = /(?![\n\t\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;
/** A run of printable ASCII, the bytes of what may be one letter, or any byte. */
const LETTERS = /[ -~]+|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t", "\x07": "\\a", "\b": "\\b" };

const hex = byte => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** The text of these bytes if a text field shows and keeps all of it, or else null. */
function plainText(raw, hasLines) {
  const text = decode(raw);
  return text === null || UNSEEN.test(text) || (!hasLines && /[\n\t]/.test(text)) ? null : text;
}

/** These bytes as runs of text and of escapes: `{text, isEscape}`. */
function runsOf(raw, hasLines) {
  const whole = plainText(raw, hasLines), runs = [];
  if (whole !== null) return [{ text: whole, isEscape: false }];
  for (const [part] of raw.matchAll(LETTERS)) {
    // A single byte above ASCII is never a letter, and the decoder's error is slow.
    const plain = /^[\x80-\xff]$/.test(part) ? null : plainText(part, hasLines), isEscape = plain === null;
    const text = plain ?? ESCAPES[part] ?? [...part].map(byte => `\\x${hex(byte)}`).join("");
    if (runs.at(-1)?.isEscape === isEscape) runs.at(-1).text += text;
    else runs.push({ text, isEscape });
  }
  return runs;
}

/** These bytes with the escapes of redis-cli. The letters of `marks` get a backslash, too. */
function escaped(raw, marks = /\\/g) {
  return runsOf(raw, false).map(({ text, isEscape }) => (isEscape ? text : text.replace(marks, "\\$&"))).join("");
}

const quoted = raw => `"${escaped(raw, /["\\]/g)}"`;

/** The bytes of a text with escapes. As in redis-cli, a backslash before any other letter means that letter. */
function unescaped(text) {
  const named = { n: "\n", r: "\r", t: "\t", a: "\x07", b: "\b" };
  const byte = (all, code, letter) => (code ? String.fromCharCode(parseInt(code, 16)) : named[letter] ?? letter);
  return encode(text).replace(/\\(?:x([0-9a-fA-F]{2})|([^]))/g, byte);
}

/** The beginning of these bytes, cut between two letters. */
function beginning(raw, length) {
  let end = length;
  while (end > length - 3 && /[\x80-\xbf]/.test(raw[end] ?? "")) end--;
  return raw.slice(0, end);
}

/** A short name for a label or a question. */
const label = raw => escaped(beginning(raw, 80)) + (raw.length > 80 ? "…" : "");

/** Shows bytes in an element, as text and never as markup. Escapes have a colour of their own. */
function showBytes(parent, raw, { most = Infinity, hasLines = false } = {}) {
  if (raw === "") add(parent, "i", { class: "faint" }, "empty");
  for (const { text, isEscape } of runsOf(raw.length > most ? beginning(raw, most) : raw, hasLines)) {
    if (isEscape) add(parent, "span", { class: "escape" }, text);
    else parent.append(text);
  }
  if (raw.length > most) add(parent, "i", { class: "faint" }, `… ${bytes(raw.length)}`);
  return parent;
}

/** Shows bytes as `hexdump -C` does. The first one has this offset. */
function showHex(parent, raw, offset) {
  // A phone has space for half a line.
  const width = innerWidth <= 640 ? 8 : 16;
  for (let at = 0; at < raw.length; at += width) {
    const line = raw.slice(at, at + width);
    add(parent, "span", { class: "faint" }, `${(offset + at).toString(16).padStart(8, "0")}  `);
    parent.append(`${[...line].map(hex).join(" ").padEnd(3 * width - 1)}  ${line.replace(/[^ -~]/g, ".")}\n`);
  }
}

/** True if these bytes are an object or an array of JSON. */
function isJson(raw) {
  try { return /^\s*[[{]/.test(raw) && Boolean(JSON.parse(decode(raw))); } catch { return false; }
}

const JSON_TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?|\[\s*\]|\{\s*\}|[[\]{},]|[^ \t\r\n[\]{},"]+/g;

/**
 * Shows JSON with indents and colours. It works on the tokens: a parsed value would have lost the last digits of long
 * numbers, and fields with the same name.
 */
function showJson(parent, raw) {
  const parts = [];
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 24))}`;
  for (const [token] of raw.matchAll(JSON_TOKENS)) {
    depth += /^[[{]$/.test(token) - /^[\]}]$/.test(token);
    if (/^[[{,]$/.test(token)) parts.push([token + newLine()]);
    else if (/^[\]}]$/.test(token)) parts.push([newLine() + token]);
    else if (/^[[{]/.test(token)) parts.push([token[0] + token.at(-1)]);
    else if (token.endsWith(":")) parts.push([token.slice(0, token.lastIndexOf('"') + 1), "json-name"], [": "]);
    else parts.push([token, token[0] === '"' ? "json-text" : "json-word"]);
  }
  // With an element for each token, a long value would take the browser seconds.
  if (parts.length > 20000) return void showBytes(parent, parts.map(([part]) => part).join(""), { hasLines: true });
  for (const [part, kind] of parts) {
    if (kind) showBytes(add(parent, "span", { class: kind }), part);
    else parent.append(part);
  }
}

