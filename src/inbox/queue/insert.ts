/**
 * Appends a message to the queues of many persistent sessions. Hot path: allocates only one command and one callback
 * per queue (bench: `insert`).
 */

import { unpooled } from '../../base/bytes/unpooled.ts'
import { heapCapacity } from '../../base/collections/capacity.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import type { Done, MutateOptions } from '../../kv/client/client.ts'
import type { Insert, InsertResult, InsertTarget } from '../contract.ts'
import { inboxStart } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'
import type { InsertCommand, InsertedResponse } from './store/types.ts'

export type InsertDone = (error: Error | null, results: InsertResult[] | null) => void

/** Receives the outcome for one target. All targets of a message share the callback, and `tag` tells them apart. */
export type TargetDone = (error: Error | null, result: InsertResult | null, tag: number) => void

/**
 * Delivers a QoS 0 message to one session without writing it to the Raft log. Returns the outcome if it is known
 * synchronously. Otherwise returns null, and calls `later` with the outcome and `tag`.
 */
export type DeliverQos0 = (target: InsertTarget, later: TargetDone, tag: number) => InsertResult | null

/**
 * The interface through which QoS 1 and 2 messages are proposed to the Raft range that stores the subscriber's queue.
 */
export interface InsertLog {
  mutateWith(key: Uint8Array, command: InsertCommand, done: Done<Response>, options?: MutateOptions, tag?: number): void
  /**
   * Called if a message could not be stored in a subscriber's queue, after the publisher has been notified of the
   * failure.
   */
  failed?(tenant: TenantId, message: Message, error: Error): void
  /** Confirms a refusal to the queue, after the publisher has been notified of it. See `refusal.ts`. */
  confirmRefusal?(tenant: TenantId, command: InsertCommand): void
}

/** An insert with what the upkeep of its queues needs. */
export interface UpkeptInsert extends Insert {
  limitsAtMs?: number
  mayPack?: true | undefined
  /** Set while the tenant has a ceiling. */
  extension?: { ceilingBytes: number }
}

/** A target's response, which `insert-feedback.ts` turns into its result. */
export type InsertResponse = InsertResult | InsertedResponse

/**
 * A batch carries a message once, but applying it writes a copy for each queue. Each copy therefore counts a quarter of
 * its size, so that a batch of 1 MiB writes at most 4 MiB.
 */
const COPY_WEIGHT_BITS = 2

const LINGERING: MutateOptions = { mayLinger: true }

export function insertAll(
  ranges: InsertLog,
  tenant: TenantId,
  insert: Insert,
  deliverQos0: DeliverQos0,
  done: InsertDone,
): void {
  const { targets, received } = insert
  const plain = insert.mayLinger ? LINGERING : undefined
  if (targets.length === 1 && targets[0]!.qos > 0) {
    const command = toCommand(tenant, insert, targets[0]!)
    const onResponse = (error: Error | null, response: Response | null) => {
      if (response === 'full') onRefused(ranges, tenant, insert, 0)
      if (error === null) return done(null, [response as InsertResult])
      done(error, null)
      ranges.failed?.(tenant, insert.message, error)
    }
    ranges.mutateWith(command.key, command, onResponse, received ? { received } : plain)
    return
  }
  const weight = messageBytes(insert.message) >> COPY_WEIGHT_BITS
  const options = { ...(received ? whenAllReceived(targets, received) : plain), weight }
  const refused = (at: number) => onRefused(ranges, tenant, insert, at)
  const open = new PendingInsert(targets.length, refused, (error, results) => {
    done(error, results)
    if (error !== null) ranges.failed?.(tenant, insert.message, error)
  })
  let later: TargetDone | undefined
  for (let i = 0; i < targets.length; i++) {
    const target = targets[i]!
    if (target.qos > 0) {
      const command = toCommand(tenant, insert, target)
      ranges.mutateWith(command.key, command, open.onResponse, options, i)
    } else {
      later ??= (error, outcome, at) => open.settle(at, error, outcome)
      const result = deliverQos0(target, later, i)
      if (result !== null) open.settle(i, null, result)
    }
  }
  open.settle(-1, null, null)
}

function onRefused(ranges: InsertLog, tenant: TenantId, insert: Insert, at: number): void {
  if (insert.refused === undefined) return
  const target = insert.targets[at]!
  insert.refused(target)
  if (insert.allowance === undefined) ranges.confirmRefusal?.(tenant, toCommand(tenant, insert, target))
}

/**
 * Returns the options for appending one message to several session queues. They call `received` once, when every QoS 1
 * and 2 append has reached a Raft quorum.
 */
function whenAllReceived(targets: readonly InsertTarget[], received: () => void): MutateOptions {
  let open = 1
  const settle = () => {
    if (--open === 0) received()
  }
  for (const { qos } of targets) if (qos > 0) open++
  settle()
  return { received: settle }
}

/** Cache of the encoded storage keys of recently used session queues, by tenant and queue name. */
const keys = new Map<TenantId, Map<InboxId, Buffer>>()
const KEYS_BYTES_MAX = 24 * 1024 * 1024
/** The memory of a cached key or of a tenant's map, without the name. */
const KEY_BYTES = 250
let keysBytes = 0

function keyOf(tenant: TenantId, inbox: InboxId): Buffer {
  let own = keys.get(tenant)
  const known = own?.get(inbox)
  if (known !== undefined) return known
  if (keysBytes >= heapCapacity(KEYS_BYTES_MAX)) {
    keys.clear()
    keysBytes = 0
    own = undefined
  }
  if (own === undefined) {
    keys.set(tenant, (own = new Map()))
    keysBytes += KEY_BYTES
  }
  const key = unpooled(inboxStart(tenant, inbox))
  own.set(inbox, key)
  keysBytes += KEY_BYTES + 2 * key.length
  return key
}

/** The keys of a broadcast's current slice, which all its messages share. They would displace everything in `keys`. */
const slice = { tenant: '', keys: new Map<InboxId, Buffer>() }
const SLICE_KEYS_MAX = 1_024

function sliceKeyOf(tenant: TenantId, inbox: InboxId): Buffer {
  if (slice.tenant !== tenant || slice.keys.size >= SLICE_KEYS_MAX) slice.keys.clear()
  slice.tenant = tenant
  let key = slice.keys.get(inbox)
  if (key === undefined) slice.keys.set(inbox, (key = inboxStart(tenant, inbox)))
  return key
}

export function toCommand(
  tenant: TenantId,
  { message, dedup, allowance, limitsAtMs, mayPack, extension, isSlice }: UpkeptInsert,
  target: InsertTarget,
): InsertCommand {
  const command: InsertCommand = {
    type: 'insert',
    key: isSlice ? sliceKeyOf(tenant, target.inbox) : keyOf(tenant, target.inbox),
    incarnation: target.incarnation,
    qos: target.qos,
    retain: target.retain,
    standing: target.standing === true,
    subscriptionIds: target.subscriptionIds,
    message,
    dedup: target.isCopy === true ? null : dedup,
    countsDrops: true,
    limitsAtMs,
    mayPack,
  }
  if (target.copies !== undefined) command.copies = target.copies
  if (target.orderBy !== undefined) command.orderBy = target.orderBy
  if (allowance !== undefined) command.allowance = allowance
  if (extension !== undefined) command.extension = extension
  return command
}

/**
 * Collects the results of appending one message to several session queues. The first error is reported immediately, so
 * that the client's later publishes can be stopped before they overtake the failed one. The pending count stays one too
 * high until all appends have started, so that it cannot reach zero early.
 */
class PendingInsert {
  readonly #refused: (at: number) => void
  readonly #results: InsertResult[]
  readonly #done: InsertDone
  #open: number
  #failed = false

  constructor(targets: number, refused: (at: number) => void, done: InsertDone) {
    this.#refused = refused
    this.#results = new Array<InsertResult>(targets).fill('absent')
    this.#open = targets + 1
    this.#done = done
  }

  readonly onResponse = (error: Error | null, response: Response | null, at: number): void => {
    if (response === 'full') this.#refused(at)
    this.settle(at, error, response as InsertResult | null)
  }

  settle(at: number, error: Error | null, result: InsertResult | null): void {
    this.#open--
    if (this.#failed) return
    if (error !== null) {
      this.#failed = true
      return this.#done(error, null)
    }
    if (at >= 0 && result !== null) this.#results[at] = result
    if (this.#open === 0) this.#done(null, this.#results)
  }
}
