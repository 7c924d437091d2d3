import { unreachable } from '../../base/assert.ts'
import { asBuffer } from '../../base/bytes/binary.ts'
import { lastTimestamp } from '../../base/time/hlc.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import { isPresenceState } from '../../domain/presence.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import { compareBytes, earlierEnd, keyAfter, laterStart, within } from '../../kv/engine/bytes.ts'
import type { Bounds, Write } from '../../kv/engine/engine.ts'
import { readFirst } from '../../kv/engine/scan.ts'
import type { Coprocessor, MutateContext, Mutation, QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { PendingWritesReader } from '../../kv/range/pending-writes-reader.ts'
import { isTenantRemoval, type TenantRemoval, withTenantRemoval } from '../../kv/range/tenant-removal.ts'
import {
  type ClearCommand,
  decodeCommands,
  type ExpireCommand,
  encodeCommands,
  type LastValueCommand,
  type PurgeCommand,
  type RestoreCommand,
  type RestoreOutcome,
  type RetainCommand,
  type RetainResponse,
  type SetCommand,
} from './codec.ts'
import { CostedCursor } from './costed-cursor.ts'
import { type ExportQuery, type ExportResult, exportPage, exportScan } from './export.ts'
import { stepLastValue } from './last-value.ts'
import { LevelMatcher } from './levels.ts'
import { TextMatcher, TopicMatcher } from './matcher.ts'
import {
  afterSubtree,
  afterUsageIndex,
  alignSplitKey,
  haveSameMessage,
  isLive,
  readSlot,
  readSlotMessage,
  readTimeKey,
  slotBytes,
  slotDigest,
  slotOf,
  TOMBSTONE_MS,
  tenantStart,
  timeKey,
  tombstoneSlot,
  usageIndexStart,
} from './schema.ts'
import { RETAIN_REMOVER } from './tenant-removal.ts'
import { needsRebuild, readUsage, type Usage, UsageIndex, type UsageUpdate } from './usage-index.ts'

export type RetainQuery =
  | { type: 'get'; key: Uint8Array }
  | {
      type: 'match'
      tenant: TenantId
      filter: string
      from: Uint8Array
      messagesMax: number
      bytesMax: number
      /**
       * If set, the scan for retained messages skips topic subtrees that cannot match the filter: see {@link
       * LevelMatcher}.
       */
      levels?: true
      /**
       * If set, the scan returns only the topics that contain this lower-case text in any case, including those that
       * begin with `$`. The filter must be `#`.
       */
      contains?: string
      /** If set, the response has `counted` instead of messages. */
      count?: true
    }
  | { type: 'usage'; tenant: TenantId }
  /**
   * Requests a hash of the retained message stored under each key. A dry run of a restore compares these hashes with
   * the backup. The result stops at the first key that belongs to another range.
   */
  | { type: 'digests'; keys: readonly Uint8Array[] }
  | ExportQuery

export type RetainQueryResult =
  /**
   * The result of a query for retained messages or for their usage. In a page of messages, `next` is the key to
   * continue from, which may be in the next range, or null if no further topic can match the filter.
   */
  | { type: 'page'; messages: Message[]; next: Uint8Array | null; counted?: number }
  | { type: 'usage'; usage: Usage }
  | { type: 'digests'; digests: (string | null)[] }
  | ExportResult

export type RetainCoprocessor = Coprocessor<RetainCommand, RetainResponse, RetainQuery, RetainQueryResult, UsageUpdate>

/**
 * The work of a query is counted in the steps of a {@link CostedCursor}, up to `thresholds.retainQueryCostMax`. Returning
 * a message costs this many more.
 */
const MESSAGE_COST = 1
const ANSWER_BYTES_MAX = 1024 * 1024
/** Maximum number of stored topics that one command scans while it clears a tenant's retained messages. */
const PURGE_SLOTS_MAX = 250

/**
 * The Raft state machine that stores retained messages, one record ("slot") per topic. Of two messages for a topic, the
 * later timestamp wins. On a tie, the message applied later wins.
 */
export const retainCoprocessor: RetainCoprocessor = {
  service: 'retain',
  lazyResults: true,
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  grows: (command) =>
    command.type === 'set' ||
    command.type === 'restore' ||
    (command.type === 'last-value' && command.step.op !== 'settle'),
  clampTimestamps,
  erases: isTenantRemoval,
  mutate: withTenantRemoval(
    (commands: readonly EntryCommand[], reader, context) => new Entry(reader, context).run(commands),
    RETAIN_REMOVER,
  ),
  query,
  isExport: (request) => request.type === 'export',
  scanOf: (request) => (request.type === 'export' ? exportScan(request) : null),
  resultBytes: (result) =>
    result.type === 'page' ? result.messages.reduce((sum, each) => sum + messageBytes(each), 0) : 0,
  alignSplitKey,
  due,
  nextDueMs,
}

/**
 * Clamps a retained message's future timestamp to the time of the log entry. Otherwise a message from a node with a
 * fast clock could not be replaced until that time arrives. Messages from one node keep their order, because the later
 * command wins a tie. A presence state keeps its timestamp, because that is its version.
 */
function clampTimestamps(commands: readonly RetainCommand[], nowMs: number): readonly RetainCommand[] {
  const latest = lastTimestamp(nowMs)
  const isInFuture = (command: RetainCommand) =>
    timestampOf(command) > latest && !(command.type === 'set' && holdsPresence(command.key, command.slot))
  if (!commands.some(isInFuture)) return commands
  return commands.map((command) => {
    if (!isInFuture(command)) return command
    if (command.type === 'set') return { ...command, slot: slotOf(command.slot, latest) }
    return { ...command, timestamp: latest }
  })
}

/**
 * Whether a slot holds a state that the broker wrote. No such slot exists before late 0.2.0, so
 * replicas of earlier releases, where clients can use these topics, decide alike.
 */
function holdsPresence(key: Uint8Array, slot: Uint8Array): boolean {
  return readSlot(slot).message && isPresenceState(readSlotMessage(key, slot))
}

function timestampOf(command: RetainCommand): number {
  if (command.type === 'set') return readSlot(command.slot).timestamp
  return command.type === 'clear' ? command.timestamp : 0
}

type EntryCommand = Exclude<RetainCommand, TenantRemoval>

/** Applies the retained-message commands of one Raft log entry. */
class Entry {
  readonly #reader: Reader
  readonly #context: MutateContext
  readonly #usageIndex: UsageIndex
  readonly #writes: Write[] = []
  /**
   * The retained-message records, one per topic, that the current log entry has written and the storage reader does not
   * see yet. Null marks a deleted record.
   */
  readonly #written = new Map<string, Uint8Array | null>()

  constructor(reader: Reader, context: MutateContext) {
    this.#reader = reader
    this.#context = context
    this.#usageIndex = new UsageIndex(reader, context.boundary)
  }

  run(commands: readonly EntryCommand[]): Mutation<RetainResponse, UsageUpdate> {
    const responses = commands.map((command) => this.#apply(command))
    const counted = this.#usageIndex.finish(this.#writes)
    return { writes: this.#writes, responses, effects: counted === null ? [] : [counted] }
  }

  #apply(command: EntryCommand): RetainResponse {
    switch (command.type) {
      case 'set':
        return this.#set(command)
      case 'clear':
        return this.#clear(command)
      case 'restore':
        return { type: 'restore', outcome: this.#restore(command) }
      case 'last-value':
        return this.#stepLastValue(command)
      case 'purge':
        return this.#purge(command)
      case 'expire':
        this.#expire(command)
        return { type: 'none' }
      case 'rebuild':
        this.#usageIndex.rebuild(this.#readerNow(), this.#writes)
        return { type: 'none' }
      default:
        return unreachable(command)
    }
  }

  #set(command: SetCommand): RetainResponse {
    const { key, slot } = command
    const { timestamp, deadlineMs } = readSlot(slot)
    // If the new retained message has already expired, do not store it. It still replaces the topic's previous retained
    // message, so delete that one.
    if (deadlineMs <= this.#context.nowMs) return this.#clear({ type: 'clear', key, timestamp })
    const stored = this.#get(key)
    if (stored !== undefined && readSlot(stored).timestamp > timestamp) {
      // A presence state yields only to a newer state, and not to what a client wrote while presence was off.
      if (!holdsPresence(key, slot) || holdsPresence(key, stored)) return this.#response(key, 'unchanged')
    }
    if (this.#usageIndex.knows(key)) {
      const exceeded = this.#exceeded(command, stored)
      if (exceeded !== null) return this.#response(key, exceeded)
    }
    this.#put(key, stored, slot)
    return this.#response(key, 'stored')
  }

  #stepLastValue({ key, step, topicsMax }: LastValueCommand): RetainResponse {
    const stored = this.#get(key)
    const usage = this.#usageIndex.usage(key)
    const { slot, result } = stepLastValue(stored, step, this.#context.nowMs, usage.topics >= topicsMax)
    if (slot !== stored) this.#put(key, stored, slot)
    return { type: 'last-value', result, usage: { topics: usage.topics, bytes: usage.bytes } }
  }

  #restore({ key, slot, replace }: RestoreCommand): RestoreOutcome {
    const { nowMs } = this.#context
    const own = readSlot(slot)
    if (own.deadlineMs <= nowMs) return 'expired'
    const stored = this.#get(key)
    const exists = stored !== undefined && isLive(stored, nowMs)
    if (exists && haveSameMessage(stored, slot)) return 'present'
    if (exists && !replace) return 'skipped'
    // Clamp the timestamp of the restored retained message, because the latest timestamp for a topic wins. If it were
    // older than the message it replaces, a delayed old publish could overwrite it. If it were in the future, new
    // publishes could not. A presence state's timestamp is its version, so it is not raised.
    const floor = stored === undefined || holdsPresence(key, slot) ? 0 : readSlot(stored).timestamp
    const timestamp = Math.max(floor, Math.min(own.timestamp, lastTimestamp(nowMs)))
    this.#put(key, stored, timestamp === own.timestamp ? slot : slotOf(slot, timestamp))
    return exists ? 'replaced' : 'restored'
  }

  #clear({ key, timestamp }: ClearCommand): RetainResponse {
    const stored = this.#get(key)
    if (stored === undefined) return this.#response(key, 'unchanged')
    const before = readSlot(stored)
    if (before.timestamp > timestamp) return this.#response(key, 'unchanged')
    // A deleted retained message leaves a tombstone, unless this range's key span is too narrow to hold the expiry
    // index. Without that index, nothing would ever remove the tombstone.
    const tombstone =
      this.#usageIndex.start === null ? undefined : tombstoneSlot(timestamp, this.#context.nowMs + TOMBSTONE_MS)
    this.#put(key, stored, tombstone)
    return this.#response(key, before.message ? 'cleared' : 'unchanged')
  }

  /**
   * Returns the tenant quota (topics or bytes) that storing this retained message would exceed, or null. Replacing a
   * message with one of the same size or smaller is always allowed.
   */
  #exceeded({ key, slot, topicsMax, bytesMax }: SetCommand, stored: Uint8Array | undefined) {
    const replaced = stored !== undefined && readSlot(stored).message ? slotBytes(key, stored) : 0
    const { topics, bytes } = this.#usageIndex.usage(key)
    if (replaced === 0 && topics + 1 > topicsMax) return 'quota-topics'
    const added = slotBytes(key, slot) - replaced
    return added > 0 && bytes + added > bytesMax ? 'quota-bytes' : null
  }

  #expire({ deadlineMs, key }: ExpireCommand): void {
    const { start } = this.#usageIndex
    if (start === null) return
    const stored = this.#get(key)
    if (stored !== undefined && readSlot(stored).deadlineMs === deadlineMs && deadlineMs <= this.#context.nowMs) {
      this.#put(key, stored, undefined)
    } else if (stored === undefined || readSlot(stored).deadlineMs !== deadlineMs) {
      this.#writes.push({ type: 'delete', key: timeKey(start, deadlineMs, key) })
    }
  }

  #purge({ from, olderThanSeconds }: PurgeCommand): RetainResponse {
    const tenantEnd = afterSubtree(from.subarray(0, from.indexOf(1) + 1))
    const { boundary, nowMs } = this.#context
    const end = earlierEnd(tenantEnd, boundary.end)!
    const beforeMs = olderThanSeconds === 0 ? Infinity : nowMs - olderThanSeconds * 1000
    const keys: Uint8Array[] = []
    let next: Uint8Array | null = compareBytes(end, tenantEnd) < 0 ? end : null
    const cursor = this.#readerNow().cursor({ start: from, end })
    let slots = 0
    for (let found = cursor.seek(from); found; slots++) {
      const { key } = cursor
      if (slots === PURGE_SLOTS_MAX) {
        next = key.slice()
        break
      }
      const behind = afterUsageIndex(key)
      if (behind === null) {
        const { message, timestamp } = readSlot(cursor.value)
        if (message && Math.floor(timestamp / 1024) <= beforeMs && !holdsPresence(key, cursor.value))
          keys.push(key.slice())
      }
      found = behind === null ? cursor.next() : cursor.seek(behind)
    }
    cursor.close()
    for (const key of keys) this.#put(key, this.#get(key), undefined)
    return { type: 'purge', cleared: keys.length, next }
  }

  #response(key: Uint8Array, result: Extract<RetainResponse, { type: 'set' }>['result']): RetainResponse {
    const { topics, bytes } = this.#usageIndex.usage(key)
    return { type: 'set', result, usage: { topics, bytes } }
  }

  #get(key: Uint8Array): Uint8Array | undefined {
    if (this.#written.size === 0) return this.#reader.get(key)
    const written = this.#written.get(this.#nameOf(key))
    return written === undefined ? this.#reader.get(key) : (written ?? undefined)
  }

  #put(key: Uint8Array, from: Uint8Array | undefined, to: Uint8Array | undefined): void {
    this.#usageIndex.change(key, from, to, this.#writes)
    this.#writes.push(to === undefined ? { type: 'delete', key } : { type: 'put', key, value: to })
    this.#written.set(this.#nameOf(key), to ?? null)
  }

  /**
   * Converts a storage key to a latin1 string. The last result is cached, because a get is usually followed by a put of
   * the same key.
   */
  #nameOf(key: Uint8Array): string {
    if (key === this.#named) return this.#name
    this.#named = key
    this.#name = asBuffer(key).toString('latin1')
    return this.#name
  }
  #named: Uint8Array | null = null
  #name = ''

  /**
   * Returns a storage reader that also sees what earlier commands of this log entry have written. Commands that scan
   * keys need it.
   */
  #readerNow(): Reader {
    if (this.#writes.length === 0) return this.#reader
    const overlay = new PendingWritesReader(this.#reader)
    overlay.add(0, this.#writes.slice())
    return overlay
  }
}

function query(request: RetainQuery, reader: Reader, context: QueryContext): RetainQueryResult {
  switch (request.type) {
    case 'get': {
      const value = reader.get(request.key)
      const live = value !== undefined && isLive(value, context.nowMs)
      return { type: 'page', messages: live ? [readSlotMessage(request.key, value)] : [], next: null }
    }
    case 'match':
      return match(request, reader, context)
    case 'export':
      return exportPage(request, reader, context)
    case 'digests': {
      const digests: (string | null)[] = []
      for (const key of request.keys) {
        if (!within(key, context.boundary)) break
        const value = reader.get(key)
        digests.push(value !== undefined && isLive(value, context.nowMs) ? slotDigest(value) : null)
      }
      return { type: 'digests', digests }
    }
    case 'usage': {
      const usage = readUsage(reader, context.boundary, tenantStart(request.tenant))
      return { type: 'usage', usage }
    }
    default:
      return unreachable(request)
  }
}

function match(
  request: Extract<RetainQuery, { type: 'match' }>,
  reader: Reader,
  context: QueryContext,
): RetainQueryResult {
  const levels = request.levels ? new LevelMatcher(request.tenant, request.filter) : null
  const { tenant, filter, contains, count } = request
  const matcher =
    levels ?? (contains === undefined ? new TopicMatcher(tenant, filter) : new TextMatcher(tenant, contains))
  const from = laterStart(laterStart(request.from, matcher.start), context.boundary.start)!
  const end = earlierEnd(matcher.end, context.boundary.end)!
  const messages: Message[] = []
  let counted = 0
  const page = (next: Uint8Array | null): RetainQueryResult =>
    count ? { type: 'page', messages, next, counted } : { type: 'page', messages, next }
  const messagesMax = Math.min(request.messagesMax, thresholds.retainQueryMessagesMax)
  const bytesMax = Math.min(request.bytesMax, ANSWER_BYTES_MAX)
  let bytes = 0
  if (compareBytes(from, end) < 0) {
    const cursor = reader.cursor({ start: from, end })
    const moves = new CostedCursor(cursor)
    try {
      for (let found = cursor.next(); found;) {
        const { key } = cursor
        if (moves.cost >= thresholds.retainQueryCostMax) {
          crossed('retainQueryCostMax')
          return page(key.slice())
        }
        const behind = afterUsageIndex(key)
        const verdict = behind === null ? matcher.visit(key) : 'seek'
        if (verdict === 'done') return page(null)
        if (verdict === 'seek') {
          found = moves.skipTo(behind ?? matcher.target)
          continue
        }
        const isMatch = verdict === 'match' && isLive(cursor.value, context.nowMs)
        if (isMatch && count) counted++
        else if (isMatch) {
          bytes += slotBytes(key, cursor.value)
          if (messages.length > 0 && bytes > bytesMax) {
            if (bytes > thresholds.retainedPageBytes) crossed('retainedPageBytes')
            return page(key.slice())
          }
          messages.push(readSlotMessage(key, cursor.value))
          moves.cost += MESSAGE_COST
          if (messages.length >= messagesMax) {
            if (messagesMax < request.messagesMax) crossed('retainQueryMessagesMax')
            return page(keyAfter(key))
          }
          const sibling = levels?.afterChild(key) ?? null
          if (sibling !== null) {
            found = moves.skipTo(sibling)
            continue
          }
        }
        found = moves.next()
      }
    } finally {
      cursor.close()
    }
  }
  return page(compareBytes(end, matcher.end) < 0 ? end : null)
}

function due(reader: Reader, nowMs: number, limit: number, boundary: Bounds): RetainCommand[] {
  if (needsRebuild(reader, boundary)) return [{ type: 'rebuild' }]
  const indexStart = usageIndexStart(boundary)
  if (indexStart === null) return []
  const commands: RetainCommand[] = []
  const cursor = reader.cursor({ start: timeKey(indexStart, 0), end: timeKey(indexStart, Math.floor(nowMs) + 1) })
  while (commands.length < limit && cursor.next()) {
    const { deadlineMs, slotKey } = readTimeKey(indexStart, cursor.key)
    commands.push({ type: 'expire', deadlineMs, key: slotKey })
  }
  cursor.close()
  return commands
}

function nextDueMs(reader: Reader, boundary: Bounds): number | null {
  if (needsRebuild(reader, boundary)) return 0
  const indexStart = usageIndexStart(boundary)
  if (indexStart === null) return null
  const cursor = reader.cursor({ start: timeKey(indexStart, 0), end: timeKey(indexStart, Number.MAX_SAFE_INTEGER) })
  return readFirst(cursor, ({ key }) => readTimeKey(indexStart, key).deadlineMs)
}
