// The types of the names that the typed scripts take from `page.html` and from the untyped ones. Bytes are strings with
// one letter for each byte (`bytes.js`).

type Word = string | number;
type Attributes = Record<string, string | number | boolean>;
/** What a dialog does after it has closed. */
type AfterDialog = () => unknown;

interface PageSession {
  /** The reply's type depends on the command. */
  call(...words: Word[]): Promise<any>;
  /** The reply as it has arrived, for `valueOf`. */
  reply(words: (Word | bigint)[]): Promise<unknown>;
}

interface BytesField {
  title: string;
  value?: string;
  hasLines?: boolean;
}

interface KeyboardTree<Row> {
  rows: Row[];
  activate(row: Row): void;
  choose(row: Row): unknown;
  isOpen(row: Row): boolean;
  parentOf(row: Row): Row | null;
  actions: Record<string, (row: Row) => unknown>;
}

/** A member, as `newNode` of `page.html` makes it. */
interface PageNode {
  id: number;
  address: string;
  /** The latest `/api/status`. Older releases lack some fields. */
  view: any;
  heard: number;
  heard_directly: number;
  refused: boolean;
  refused_at: number;
  isRelayed: boolean;
  isFar?: boolean;
}

/** A group in `/api/status`. */
interface PageGroup {
  id: number;
  own: boolean;
  state: string;
  slots: [number, number][];
  leader: number | null;
  members: { id: number; address: string; zone?: string | null; standby?: boolean }[];
  away: number[];
}

/** The result of `survey`. */
interface ClusterPicture {
  all: PageNode[];
  states: Map<number, string>;
  leader: number | null;
  groups: PageGroup[];
}

declare const CHANGED: string;
declare const HOUR: { seconds: number };
declare const NEARLY_FULL: number;
declare const OUT: Set<string>;
declare const SILENCE_MS: number;
declare const STALE_MS: number;
declare const STATE_WORDS: Record<string, string>;
declare const PAGE_ROWS: number;
declare const TYPES: Map<string, object>;
declare const WHOLE_BYTES: number;
declare const database: number;
declare const farNodes: Map<string, PageNode>;
declare const home: PageNode;
declare const login: [string, string] | null;
declare const nodes: Map<number, PageNode>;
declare const session: PageSession;

declare class Refusal extends Error {}

declare function add(parent: ParentNode, name: string, attributes?: Attributes, text?: string): HTMLElement;
declare function addButton(
  parent: ParentNode,
  text: string,
  action: () => unknown,
  attributes?: Attributes,
): HTMLButtonElement;
declare function addBytesField(parent: ParentNode, field: BytesField): () => string;
declare function addElements(
  content: ParentNode,
  place: object,
  type: object | undefined,
  size: number,
  bar: HTMLElement,
): Promise<void>;
declare function addFormChoice(content: ParentNode, forms: string[], current: string): HTMLElement;
declare function addRow(body: HTMLElement, cells: (string | Node)[]): HTMLElement;
declare function addTable(parent: ParentNode, titles: string[]): HTMLElement;
declare function attempt(action: () => unknown): Promise<void>;
declare function byId(id: string): HTMLElement;
declare function bytes(count: number): string;
declare function confirmThen(question: string, verb: string, action: () => Promise<AfterDialog>): void;
declare function counted(amount: number, one: string, many?: string): string;
declare function duration(us: number): string;
declare function encode(text: string): string;
declare function gaugesOf(view: unknown): { name: string; used: number; limit?: number }[];
declare function hex(byte: string): string;
declare function isLive(node: PageNode): boolean;
declare function label(raw: string): string;
declare function loadKey(change?: object): Promise<void>;
declare function longField(title: string, value?: string): BytesField;
declare function moveInTree<Row>(event: KeyboardEvent, tree: KeyboardTree<Row>): void;
declare function number(value: number): string;
declare function openDialog(
  title: string,
  verb: string,
  build: (fields: HTMLElement) => () => Promise<AfterDialog>,
): void;
declare function percentEncoded(raw: string): string;
declare function recall(node: PageNode, history: unknown): void;
declare function receiveEvent(node: PageNode, event: unknown): void;
declare function receiveView(node: PageNode, view: unknown): void;
declare function redraw(isUrgent: boolean): void;
declare function replace(element: Element, content: Node): void;
declare function set(element: Element, name: string, value: string | number | boolean): void;
declare function showBytes(parent: HTMLElement, raw: string, options?: { most?: number }): HTMLElement;
declare function showType(badge: HTMLElement, type: string): void;
declare function thenLoad(change: Promise<unknown>): Promise<AfterDialog>;
declare function timeSpan(ms: number): string;
declare function transactIf(
  key: string,
  isUnchanged: (link: PageSession) => Promise<boolean>,
  commands: Word[][],
): Promise<void>;
declare function valueOf(reply: unknown, integerOf?: (digits: string) => unknown): any;
declare function write(element: Element, text: string): void;
