/**
 * Decodes GetResponses. Every consumed item passes through here, so the decoder is hand-written: it reads the bytes
 * once and allocates one object per message. It accepts the same input as the generated code and returns the same
 * values.
 */

import { WireReader } from '../common/encoding/wire_reader.js';
import {
  type Addr,
  AddrTag,
  type Cookie,
  type Cookies,
  CookiesTag,
  CookieTag,
  type Crash,
  CrashTag,
  GetResponseTag,
  type ItemOutcome,
  ItemOutcomeTag,
  type Meta,
  MetaTag,
  type Progress,
  ProgressTag,
  type QItem,
  QItemTag,
  type Session,
  SessionTag,
  type GetResponse as WireGetResponse,
} from './generated/types.js';

/** An item of a GetResponse. */
export interface FetchedItem extends QItem {
  /** The encoded item. Present only if encoding its fields again would lose unknown fields or invalid UTF-8. */
  original?: Uint8Array;
}

/** A decoded reply to a Get. */
export interface GetResponse extends Omit<WireGetResponse, 'items' | 'session'> {
  items: FetchedItem[];
  /**
   * Tells the consumer process whether it or another process serves the queue. Absent if the Get had no `process_id`,
   * or if the store does not support that field.
   */
  session?: Session;
}

const NO_BYTES = new Uint8Array(0);
const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });

class ResponseReader extends WireReader {
  /** Whether the current item has bytes that its decoded fields do not represent. */
  lossy = false;

  skipUnknown(tag: number): void {
    this.lossy = true;
    this.skip(tag);
  }
}

/** Decodes a GetResponse. Byte fields are views into `body`. Throws PhxError PROTOBUF_PARSE. */
export function readGetResponse(body: Uint8Array): GetResponse {
  const reader = new ResponseReader(body);
  const response: GetResponse = { items: [], prev_cursor_id: 0n, next_cursor_id: 0n, redirect_addr: undefined };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    switch (tag) {
      case GetResponseTag.items:
        response.items.push(readItem(reader));
        break;
      case GetResponseTag.prev_cursor_id:
        response.prev_cursor_id = reader.uint64();
        break;
      case GetResponseTag.next_cursor_id:
        response.next_cursor_id = reader.uint64();
        break;
      case GetResponseTag.redirect_addr:
        response.redirect_addr = readAddr(reader, response.redirect_addr);
        break;
      case GetResponseTag.session:
        response.session = readSession(reader, response.session);
        break;
      default:
        reader.skip(tag);
    }
  }
  return response;
}

function readItem(reader: ResponseReader): FetchedItem {
  const outer_end = reader.enter();
  const start = reader.pos;
  reader.lossy = false;
  const item: FetchedItem = {
    buffer: NO_BYTES,
    buffer_type: 0,
    consumer_group_ids: 0n,
    pub_id: 0,
    atime: 0n,
    atime_ms: 0,
    count: 0,
    sys_cookies: undefined,
    cursor_id: 0n,
    meta: undefined,
  };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    switch (tag) {
      case QItemTag.buffer:
        item.buffer = reader.content();
        break;
      case QItemTag.buffer_type:
        item.buffer_type = reader.int32();
        break;
      case QItemTag.consumer_group_ids:
        item.consumer_group_ids = reader.uint64();
        break;
      case QItemTag.pub_id:
        item.pub_id = reader.int32();
        break;
      case QItemTag.atime:
        item.atime = reader.uint64();
        break;
      case QItemTag.atime_ms:
        item.atime_ms = reader.uint32();
        break;
      case QItemTag.count:
        item.count = reader.uint32();
        break;
      case QItemTag.sys_cookies:
        item.sys_cookies = readCookies(reader, item.sys_cookies);
        break;
      case QItemTag.cursor_id:
        item.cursor_id = reader.uint64();
        break;
      case QItemTag.meta:
        item.meta = readMeta(reader, item.meta);
        break;
      default:
        reader.skipUnknown(tag);
    }
  }
  if (reader.lossy) item.original = reader.bytes.subarray(start, reader.end);
  reader.end = outer_end;
  return item;
}

/** Protobuf merges repeated occurrences of a sub-message. `previous` is the result of the occurrences so far. */
function readMeta(reader: ResponseReader, previous: Meta | undefined): Meta {
  const outer_end = reader.enter();
  const meta = previous ?? {
    topic_id: 0,
    handle_id: 0,
    uin: 0n,
    consumer_group_ids: 0n,
    pub_id: 0,
    hash: 0n,
    atime: 0n,
    atime_ms: 0,
    client_id: '',
    user_cookies: undefined,
  };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    switch (tag) {
      case MetaTag.topic_id:
        meta.topic_id = reader.int32();
        break;
      case MetaTag.handle_id:
        meta.handle_id = reader.int32();
        break;
      case MetaTag.uin:
        meta.uin = reader.uint64();
        break;
      case MetaTag.consumer_group_ids:
        meta.consumer_group_ids = reader.uint64();
        break;
      case MetaTag.pub_id:
        meta.pub_id = reader.int32();
        break;
      case MetaTag.hash:
        meta.hash = reader.uint64();
        break;
      case MetaTag.atime:
        meta.atime = reader.uint64();
        break;
      case MetaTag.atime_ms:
        meta.atime_ms = reader.uint32();
        break;
      case MetaTag.client_id:
        meta.client_id = readText(reader);
        break;
      case MetaTag.user_cookies:
        meta.user_cookies = readCookies(reader, meta.user_cookies);
        break;
      default:
        reader.skipUnknown(tag);
    }
  }
  reader.end = outer_end;
  return meta;
}

function readCookies(reader: ResponseReader, previous: Cookies | undefined): Cookies {
  const outer_end = reader.enter();
  const cookies = previous ?? { cookies: [] };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === CookiesTag.cookies) cookies.cookies.push(readCookie(reader));
    else reader.skipUnknown(tag);
  }
  reader.end = outer_end;
  return cookies;
}

function readCookie(reader: ResponseReader): Cookie {
  const outer_end = reader.enter();
  const cookie: Cookie = { key: '', val: NO_BYTES };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === CookieTag.key) cookie.key = readText(reader);
    else if (tag === CookieTag.val) cookie.val = reader.content();
    else reader.skipUnknown(tag);
  }
  reader.end = outer_end;
  return cookie;
}

function readAddr(reader: ResponseReader, previous: Addr | undefined): Addr {
  const outer_end = reader.enter();
  const addr = previous ?? { ip: '', port: 0, paxos_port: 0 };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === AddrTag.ip) addr.ip = readText(reader);
    else if (tag === AddrTag.port) addr.port = reader.int32();
    else if (tag === AddrTag.paxos_port) addr.paxos_port = reader.int32();
    else reader.skip(tag);
  }
  reader.end = outer_end;
  return addr;
}

function readText(reader: ResponseReader): string {
  const content = reader.content();
  if (content.length === 0) return '';
  const text = utf8.decode(content);
  if (text.includes('\uFFFD')) reader.lossy = true;
  return text;
}

function readSession(reader: WireReader, previous: Session | undefined): Session {
  const outer_end = reader.enter();
  const session: Session = previous ?? {
    standby: false,
    lag_ms: 0n,
    crashes: [],
    next_digest: 0n,
    diverged: false,
    progress: undefined,
    log_position: 0n,
  };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === SessionTag.standby) session.standby = reader.uint32() !== 0;
    else if (tag === SessionTag.lag_ms) session.lag_ms = reader.uint64();
    else if (tag === SessionTag.crashes) session.crashes.push(readCrash(reader));
    else if (tag === SessionTag.next_digest) session.next_digest = reader.fixed64();
    else if (tag === SessionTag.diverged) session.diverged = reader.bool();
    else if (tag === SessionTag.progress) session.progress = readProgress(reader, session.progress);
    else if (tag === SessionTag.log_position) session.log_position = reader.uint64();
    else reader.skip(tag);
  }
  reader.end = outer_end;
  return session;
}

function readProgress(reader: WireReader, previous: Progress | undefined): Progress {
  const outer_end = reader.enter();
  const progress: Progress = previous ?? { finished: [] };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === ProgressTag.finished) progress.finished.push(readItemOutcome(reader));
    else reader.skip(tag);
  }
  reader.end = outer_end;
  return progress;
}

function readItemOutcome(reader: WireReader): ItemOutcome {
  const outer_end = reader.enter();
  const item = { cursor_id: 0n, outcome: 0 };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === ItemOutcomeTag.cursor_id) item.cursor_id = reader.uint64();
    else if (tag === ItemOutcomeTag.outcome) item.outcome = reader.uint32();
    else reader.skip(tag);
  }
  reader.end = outer_end;
  return item;
}

function readCrash(reader: WireReader): Crash {
  const outer_end = reader.enter();
  const crash = { cursor_id: 0n, isolated: false };
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === CrashTag.cursor_id) crash.cursor_id = reader.uint64();
    else if (tag === CrashTag.isolated) crash.isolated = reader.uint32() !== 0;
    else reader.skip(tag);
  }
  reader.end = outer_end;
  return crash;
}
